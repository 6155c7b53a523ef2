//! The CPU time and the bytes of each phase of one film.

use super::curve::Curve;
use super::model::CLIENT_CORES;
use crate::item::Piece;
use crate::item::payload::Payload;
use crate::job::history::{self, Kind};
use anyhow::Context as _;
use quorate_work_queue::files::Blob;
use quorate_work_queue::jobs::JobView;
use quorate_work_queue::queues::LogTime;

/// A job of a worker, with the work of its agent, such as copying and hashing.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Job {
    /// The CPU time that the split had used when it emitted this job.
    pub(super) ready_s: f64,
    pub(super) cpu_s: f64,
    /// The priority in the queue.
    pub(super) priority: u8,
    /// The seconds of film in a chunk.
    pub(super) length_s: f64,
}

/// A phase of the client, with its ffmpeg.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct ClientWork {
    pub(super) cpu_s: f64,
    /// How many cores it keeps busy, from 1 to [`CLIENT_CORES`].
    pub(super) cores: f64,
}

impl Default for ClientWork {
    fn default() -> Self {
        Self {
            cpu_s: 0.0,
            cores: 1.0,
        }
    }
}

impl ClientWork {
    fn between(curve: &Curve, start_s: f64, end_s: f64) -> Self {
        let cpu_s = curve.between(start_s, end_s);
        let cores = cpu_s / (end_s - start_s).max(f64::MIN_POSITIVE);
        Self {
            cpu_s,
            cores: cores.clamp(1.0, CLIENT_CORES as f64),
        }
    }
}

/// The sizes of the files that the phases store.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Bytes {
    pub(super) source: f64,
    /// The inputs of all chunks and tracks.
    pub(super) pieces: f64,
    pub(super) encoded_chunks: f64,
    pub(super) encoded_tracks: f64,
    pub(super) result: f64,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Profile {
    /// The client until the run starts.
    pub(super) upload: ClientWork,
    /// The client while the workers have the film.
    pub(super) meanwhile: ClientWork,
    /// The client after the join.
    pub(super) finish: ClientWork,
    pub(super) split: Job,
    /// The jobs for audio and subtitles, in the order of their names.
    pub(super) tracks: Vec<Job>,
    /// The chunks, in the order in which they were emitted.
    pub(super) chunks: Vec<Job>,
    pub(super) join: Job,
    /// The nodes mostly exchange heartbeats, so this grows with the time of the run, and not with the film.
    pub(super) nodes_s: f64,
    pub(super) bytes: Bytes,
}

/// What is known about the run of one film.
pub(super) struct Observation<'a> {
    pub(super) jobs: &'a [JobView],
    /// The start and the end of the client, in seconds since the Unix epoch.
    pub(super) start_s: f64,
    pub(super) end_s: f64,
    pub(super) client: &'a Curve,
    /// Returns the curve that contains the CPU time of a job.
    pub(super) curve_of: &'a dyn Fn(&JobView) -> Option<&'a Curve>,
}

impl Profile {
    /// Divides the CPU time at the times that the queue has recorded. The split must have ended. Other jobs that have not
    /// ended cost nothing.
    pub(super) fn of(seen: &Observation<'_>) -> anyhow::Result<Self> {
        let of_kind = |kind| {
            seen.jobs
                .iter()
                .filter(move |view| history::kind(view) == kind)
        };
        let split = of_kind(Kind::Split).next().context("the film has no run")?;
        let join = of_kind(Kind::Join).next();
        let used_until = |view: &JobView, time: Option<LogTime>| {
            let attempt = view.attempts.last()?;
            let end_s = seconds(attempt.ended?.min(time?));
            Some((seen.curve_of)(view)?.between(seconds(attempt.started), end_s))
        };
        let job = |view: &JobView| Job {
            ready_s: used_until(split, Some(view.enqueued)).unwrap_or_default(),
            cpu_s: used_until(view, view.finished).unwrap_or_default(),
            priority: view.job.priority,
            length_s: chunk_length_s(view).unwrap_or_default(),
        };
        let mut tracks: Vec<&JobView> = of_kind(Kind::Tracks).collect();
        tracks.sort_by_key(|view| history::name(view));
        let pieces = of_kind(Kind::Chunk).chain(of_kind(Kind::Tracks));
        let outputs = |kind| of_kind(kind).map(|view| size(&view.outputs)).sum();
        let uploaded_s = seconds(split.enqueued);
        let joined_s = join
            .and_then(|view| view.finished)
            .map_or(seen.end_s, seconds);
        Ok(Self {
            upload: ClientWork::between(seen.client, seen.start_s, uploaded_s),
            // The workers set the length of this phase, so it does not show how many cores the client can use.
            meanwhile: ClientWork {
                cpu_s: seen.client.between(uploaded_s, joined_s),
                cores: 1.0,
            },
            finish: ClientWork::between(seen.client, joined_s, seen.end_s),
            split: job(split),
            tracks: tracks.into_iter().map(job).collect(),
            chunks: of_kind(Kind::Chunk).map(job).collect(),
            join: join.map(job).unwrap_or_default(),
            nodes_s: 0.0,
            bytes: Bytes {
                source: size(&split.job.inputs),
                pieces: pieces.map(|view| size(&view.job.inputs)).sum(),
                encoded_chunks: outputs(Kind::Chunk),
                encoded_tracks: outputs(Kind::Tracks),
                result: 0.0,
            },
        })
    }

    pub(super) fn length_s(&self) -> f64 {
        self.chunks.iter().map(|chunk| chunk.length_s).sum()
    }

    /// The CPU time of the split before its first chunk.
    pub(super) fn first_chunk_s(&self) -> f64 {
        self.chunks.first().map_or(0.0, |chunk| chunk.ready_s)
    }

    /// The CPU time of the split before its last chunk.
    pub(super) fn last_chunk_s(&self) -> f64 {
        self.chunks.last().map_or(0.0, |chunk| chunk.ready_s)
    }

    pub(super) fn chunks_s(&self) -> f64 {
        self.chunks.iter().map(|job| job.cpu_s).sum()
    }

    pub(super) fn tracks_s(&self) -> f64 {
        self.tracks.iter().map(|job| job.cpu_s).sum()
    }

    pub(super) fn client_s(&self) -> f64 {
        self.upload.cpu_s + self.meanwhile.cpu_s + self.finish.cpu_s
    }

    /// The CPU time of the phases in which no chunk of the film can be encoded.
    pub(super) fn serial_s(&self) -> f64 {
        self.upload.cpu_s + self.first_chunk_s() + self.join.cpu_s + self.finish.cpu_s
    }

    /// The CPU time of the client and the workers.
    pub(super) fn total_s(&self) -> f64 {
        let workers_s = self.split.cpu_s + self.chunks_s() + self.tracks_s() + self.join.cpu_s;
        self.client_s() + workers_s
    }
}

fn chunk_length_s(view: &JobView) -> Option<f64> {
    match serde_json::from_slice::<Payload<Piece>>(&view.job.payload)
        .ok()?
        .content
    {
        Piece::Chunk { chunk, .. } => Some(chunk.length_us as f64 / 1e6),
        _ => None,
    }
}

fn seconds(time: LogTime) -> f64 {
    time.0 as f64 / 1e3
}

fn size(blobs: &[Blob]) -> f64 {
    blobs.iter().map(|blob| blob.size as f64).sum()
}
