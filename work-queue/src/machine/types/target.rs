//! The objects that each command accesses, and the role that it needs for each.

use super::command::{Command, Settle};
use super::ids::{ObjectId, RunId, SessionId};
use quorate_core::access::Role;
use quorate_core::types::Name;

#[deny(
    clippy::wildcard_enum_match_arm,
    reason = "each new command needs a decision"
)]
impl Command {
    /// Returns the role that the command needs, and the main object for which it needs that role.
    pub fn target(&self) -> (Role, Target<'_>) {
        match self {
            Self::Enqueue { queue, .. }
            | Self::Broadcast { name: queue, .. }
            | Self::CancelListed { queue, .. }
            | Self::CreateBatch { queue, .. } => (Role::Producer, Target::Queue(queue)),
            Self::CancelJob { job } | Self::RetryJob { job } | Self::SkipChild { job } => {
                (Role::Producer, Target::Id(ObjectId::Job(*job)))
            }
            Self::SealBatch { batch, .. } | Self::CancelBatch { batch } => {
                (Role::Producer, Target::Id(ObjectId::Batch(*batch)))
            }
            Self::StartRun { pipeline, .. } => (Role::Producer, Target::Named(pipeline)),
            Self::FeedRun { pipeline, run, .. }
            | Self::ResumeRun { pipeline, run, .. }
            | Self::CancelRun { pipeline, run }
            | Self::RetryRun { pipeline, run } => (Role::Producer, Target::Run(pipeline, *run)),
            Self::Settle {
                then: Some(request),
                ..
            } => (Role::Worker, Target::Queue(&request.queue)),
            Self::Settle { settle, then: None } => (Role::Worker, Target::Settlements(settle)),
            Self::Extend { lease, .. }
            | Self::Checkpoint { lease, .. }
            | Self::Emit { lease, .. } => (Role::Worker, Target::Id(ObjectId::Lease(*lease))),
            Self::OpenSession { queue, .. } => (
                Role::Worker,
                queue.as_ref().map_or(Target::AnyQueue, Target::Queue),
            ),
            Self::CloseSession { session } => {
                (Role::Worker, Target::Id(ObjectId::Session(*session)))
            }
            Self::Configure { queue, .. }
            | Self::Pause { queue }
            | Self::Resume { queue }
            | Self::Drain { queue }
            | Self::Purge { queue }
            | Self::Redrive { queue, .. }
            | Self::RedriveListed { queue, .. }
            | Self::MarkMoved { queue, .. }
            | Self::QuarantineWorker { queue, .. }
            | Self::ReleaseWorker { queue, .. } => (Role::Operator, Target::Queue(queue)),
            Self::PutSchedule { name, .. } | Self::DeleteSchedule { name } => {
                (Role::Operator, Target::Named(name))
            }
            Self::PutPipeline { pipeline, .. }
            | Self::CleanPipeline { pipeline }
            | Self::CleanRun { pipeline, .. }
            | Self::DeletePipeline { pipeline } => (Role::Operator, Target::Named(pipeline)),
            Self::CollectBlobs { .. } => (Role::Operator, Target::Cluster),
            Self::DeleteQueue { queue } => (Role::Admin, Target::Queue(queue)),
            // A short keep time can make backups useless.
            Self::ConfigureBlobs { .. } => (Role::Admin, Target::Cluster),
            // Only the leader sends these.
            Self::ExpireLeases { .. }
            | Self::RevokeLeases { .. }
            | Self::ForgetSessions { .. }
            | Self::ExpireQueues { .. }
            | Self::Evict { .. }
            | Self::EvictCache { .. }
            | Self::ShortenHistories { .. }
            | Self::EvictAged { .. }
            | Self::HoldDeadLetters { .. }
            | Self::Tick { .. } => (Role::Admin, Target::Cluster),
            #[cfg(feature = "next-level")]
            Self::Mark { .. } => (Role::Admin, Target::Cluster),
        }
    }

    /// Returns the other objects that the command names, each with the role that it needs. The list does not contain the objects
    /// in [`Command::new_jobs`], [`Command::new_items`] and settlements, whose roles are the same for all commands.
    pub fn other_targets(&self) -> Vec<(Role, Target<'_>)> {
        let receiver = |queue| (Role::Producer, Target::Queue(queue));
        match self {
            Self::CreateBatch { join, .. } => {
                join.iter().map(|(queue, _)| receiver(queue)).collect()
            }
            // These start or cancel the join job.
            Self::SealBatch { batch, .. } | Self::CancelBatch { batch } => {
                vec![(Role::Producer, Target::Id(ObjectId::Join(*batch)))]
            }
            Self::PutSchedule { schedule, .. } => vec![receiver(&schedule.queue)],
            // The producers of a pipeline enqueue in the queues of its stages.
            Self::PutPipeline { spec, .. } => {
                let queues = spec.stages.iter().filter_map(|stage| stage.queue.as_ref());
                queues.map(receiver).collect()
            }
            Self::Configure { settings, .. } => settings.dead_letter.iter().map(receiver).collect(),
            Self::Redrive { redrive, .. } | Self::RedriveListed { redrive, .. } => {
                match redrive.to.as_ref().or(redrive.origin.as_ref()) {
                    Some(queue) => vec![receiver(queue)],
                    // The dead letters can have any origin.
                    None if redrive.to_origin => vec![(Role::Producer, Target::Cluster)],
                    None => Vec::new(),
                }
            }
            Self::Settle { then, .. } => match then.as_ref().and_then(|then| then.session) {
                Some(session) if session != SessionId::NONE => {
                    vec![(Role::Worker, Target::Id(ObjectId::Session(session)))]
                }
                Some(_) | None => Vec::new(),
            },
            // The state machine only compares the session of these with that of the lease.
            Self::Extend { .. } | Self::Checkpoint { .. } | Self::Emit { .. } => Vec::new(),
            Self::Enqueue { .. }
            | Self::Broadcast { .. }
            | Self::CancelJob { .. }
            | Self::CancelListed { .. }
            | Self::ConfigureBlobs { .. }
            | Self::CollectBlobs { .. }
            | Self::RetryJob { .. }
            | Self::SkipChild { .. }
            | Self::OpenSession { .. }
            | Self::CloseSession { .. }
            | Self::Pause { .. }
            | Self::Resume { .. }
            | Self::Drain { .. }
            | Self::Purge { .. }
            | Self::QuarantineWorker { .. }
            | Self::ReleaseWorker { .. }
            | Self::DeleteSchedule { .. }
            | Self::DeletePipeline { .. }
            | Self::StartRun { .. }
            | Self::FeedRun { .. }
            | Self::CancelRun { .. }
            | Self::RetryRun { .. }
            | Self::ResumeRun { .. }
            | Self::DeleteQueue { .. }
            | Self::ExpireLeases { .. }
            | Self::RevokeLeases { .. }
            | Self::ForgetSessions { .. }
            | Self::ExpireQueues { .. }
            | Self::Evict { .. }
            | Self::CleanPipeline { .. }
            | Self::CleanRun { .. }
            | Self::EvictCache { .. }
            | Self::ShortenHistories { .. }
            | Self::EvictAged { .. }
            | Self::HoldDeadLetters { .. }
            | Self::MarkMoved { .. }
            | Self::Tick { .. } => Vec::new(),
            #[cfg(feature = "next-level")]
            Self::Mark { .. } => Vec::new(),
        }
    }

    /// Returns the queue that the command names. Returns `None` if it names no queue, or if only the leader sends it.
    pub fn queue(&self) -> Option<&Name> {
        let (_, Target::Queue(queue)) = self.target() else {
            return None;
        };
        Some(queue)
    }

    /// Returns the scope within which an idempotency key of this command is valid. This is the queue that the command names, or
    /// else the ID or name of its job, batch, lease, session, schedule, pipeline or run.
    pub fn scope(&self) -> Option<Name> {
        let id = match self.target().1 {
            Target::Queue(name) | Target::Named(name) => return Some(name.clone()),
            Target::Run(_, run) => run.to_string(),
            Target::Id(ObjectId::Job(job)) => job.to_string(),
            Target::Id(ObjectId::Batch(batch) | ObjectId::Join(batch)) => batch.to_string(),
            Target::Id(ObjectId::Lease(lease)) => lease.to_string(),
            Target::Id(ObjectId::Session(session)) => session.to_string(),
            Target::Settlements(settle) => settle.first()?.lease.to_string(),
            Target::AnyQueue | Target::Cluster => return None,
        };
        Name::new(&id).ok()
    }
}

/// An object on which a command operates.
#[derive(Clone, Copy, Debug)]
pub enum Target<'a> {
    Queue(&'a Name),
    /// A schedule or a pipeline.
    Named(&'a Name),
    /// A run, with the name of its pipeline.
    Run(&'a Name, RunId),
    Id(ObjectId),
    /// The leases of these settlements, which can belong to several queues.
    Settlements(&'a [Settle]),
    /// No particular queue. The role for one queue is sufficient.
    AnyQueue,
    /// The whole cluster.
    Cluster,
}
