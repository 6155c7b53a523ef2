//! A client that sends destructive commands, also to the queues of other actors. It is used only for the
//! corpus, for which no promise is checked.

use super::*;

/// Sends commands one after the other.
#[derive(Debug, Default)]
pub(crate) struct Janitor {
    number: u64,
    /// The last batch that it created.
    batch: BatchId,
}

impl Janitor {
    pub(super) fn signal(&mut self, signal: &Signal, effects: &mut Effects<'_>) {
        if let Signal::Answer(_, CallResult::Executed(Ok((Reply::Batch(batch, _), _)))) = signal {
            self.batch = *batch;
        } else if !matches!(signal, Signal::Answer(..)) {
            effects.timers.push((effects.rng.range(5, 40), 0));
            self.number += 1;
            let call = Call::Execute {
                command: self.command(effects),
                key: Some(key(41, self.number)),
                wait_ms: 0,
            };
            effects.calls.push((self.number, call));
        }
    }

    fn command(&self, effects: &mut Effects<'_>) -> Command {
        let job = effects.ledger.some_job(effects.rng).unwrap_or_default();
        let batch = self.batch;
        let others = Name::new("janitor").expect("a valid literal");
        let queue = if effects.rng.chance(300) {
            queue()
        } else {
            others
        };
        let mut child = NewJob::default();
        child.batch = Some((batch, 0)).filter(|_| batch != BatchId(0));
        child.labels = vec![("label".into(), "value".into())];
        match effects.rng.below(12) {
            0 => Command::Pause { queue },
            1 => Command::Purge { queue },
            2 => Command::Redrive {
                queue,
                redrive: Default::default(),
                after: None,
            },
            3 => Command::DeleteQueue { queue },
            4 => Command::CancelJob { job },
            5 => Command::RetryJob { job },
            6 => Command::SkipChild { job },
            7 => Command::CancelBatch { batch },
            8 => Command::SealBatch { batch, expected: 1 },
            9 => Command::CreateBatch {
                queue,
                join: Some((batch_queue(), NewJob::default())),
                on_dead: OnDead::Join,
                key: effects.rng.chance(500).then(|| "key".into()),
            },
            10 => Command::Resume { queue },
            _ => Command::Enqueue {
                queue,
                jobs: vec![child],
            },
        }
    }
}
