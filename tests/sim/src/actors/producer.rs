//! Producers that repeat each enqueue request until its outcome is known.

use super::*;

/// The jobs of one in this number of requests have a time limit.
const LIMITED_EVERY: u64 = 5;
/// Their limit, which about half of the attempts reach.
const TIMEOUT_MS: u64 = 250;

/// Enqueues jobs one by one, each with a key, until the run winds down.
#[derive(Debug)]
pub(crate) struct Producer {
    actor: u64,
    next: u64,
    job: Option<(u64, RetriedCall)>,
    /// How often the request is sent again although a response arrived, as a faulty client would.
    repeats: u32,
}

impl Producer {
    /// Creates a producer. `actor` is its number among the actors.
    pub(crate) fn new(actor: u64) -> Self {
        Self {
            actor,
            next: 1,
            job: None,
            repeats: 0,
        }
    }

    pub(super) fn signal(&mut self, signal: Signal, effects: &mut Effects<'_>) {
        match signal {
            Signal::Start => effects.timers.push((1, 0)),
            Signal::Timer(0) => self.begin(effects),
            Signal::Timer(number) => {
                if let Some((_, insisting)) = &self.job
                    && insisting.number == number
                {
                    insisting.send(effects);
                }
            }
            Signal::Answer(number, result) => self.answered(number, &result, effects),
        }
    }

    fn begin(&mut self, effects: &mut Effects<'_>) {
        if effects.winding_down || self.job.is_some() {
            return;
        }
        let number = self.next;
        self.next += 1;
        let deduped = effects.rng.chance(300);
        let poison = effects.rng.chance(80);
        let jobs = (0..effects.rng.range(1, 3)).map(|place| {
            let mut job = NewJob::default();
            job.payload = if poison {
                POISON.to_vec()
            } else {
                let text = format!("{}-{number}-{place} ", self.actor);
                text.repeat(effects.rng.pick(&[1, 1, 2, 12])).into_bytes()
            }
            .into();
            job.priority = u8::try_from(effects.rng.below(3)).unwrap_or(0);
            job.dedupe_key = deduped.then(|| format!("{}-{number}-{place}", self.actor).into());
            job.max_attempts = poison.then_some(POISON_ATTEMPTS);
            if number.is_multiple_of(LIMITED_EVERY) {
                job.rules.get_or_insert_default().timeout_ms = Some(TIMEOUT_MS);
                job.max_attempts = Some(POISON_ATTEMPTS);
            }
            job
        });
        let command = Command::Enqueue {
            queue: queue(),
            jobs: jobs.collect(),
        };
        // A job with a deduplication key needs no idempotency key.
        let key = (!deduped).then(|| key(self.actor, number));
        let call = Call::Execute {
            command,
            key,
            wait_ms: 0,
        };
        self.repeats = if effects.rng.chance(200) { 1 } else { 0 };
        self.job = Some((number, RetriedCall::start(call, number, effects)));
    }

    fn answered(&mut self, number: u64, result: &CallResult, effects: &mut Effects<'_>) {
        let Some((job, insisting)) = &self.job else {
            return;
        };
        if insisting.number != number || !insisting.settled(result, effects) {
            return;
        }
        if let CallResult::Executed(Ok((Reply::Enqueued(ids), _))) = result
            && let Call::Execute {
                command: Command::Enqueue { jobs, .. },
                ..
            } = &insisting.call
        {
            for (place, ((id, _), new)) in ids.iter().zip(jobs).enumerate() {
                effects.ledger.contents.payload(*id, &new.payload);
                effects.ledger.enqueue_acked(
                    (self.actor << 40) | (*job << 8) | place as u64,
                    &queue(),
                    *id,
                );
            }
        }
        if self.repeats > 0 {
            self.repeats -= 1;
            effects
                .timers
                .push((effects.rng.range(5, 300), insisting.number));
            return;
        }
        self.job = None;
        effects.timers.push((effects.rng.range(5, 120), 0));
    }
}
