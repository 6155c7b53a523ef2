//! The options of jobs and the settings of queues that determine how jobs share a queue and its workers.

use super::resources::Resources;
use quorate_core::codec::DecodeCache;
use quorate_core::lock;
use quorate_core::types::integer;
use serde::{Deserialize, Deserializer, Serialize};
use std::sync::{Arc, LazyLock, Mutex};

/// How a job shares its queue and the workers with other jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Sharing {
    /// Jobs with the same key share the queue's `per_key` limits on concurrency and rate.
    pub concurrency_key: Option<Arc<str>>,
    /// The owner of the job, such as a customer. With weighted fairness, owners take turns.
    pub fairness_key: Option<Arc<str>>,
    /// The number of jobs that the owner starts in a turn that begins with this job. Default 1.
    pub weight: Option<u32>,
    /// Only a worker that provides these resources receives the job.
    pub requires: Resources,
    /// Whether two attempts may run at the same time, see [`Speculation`].
    pub idempotent: bool,
}

impl Sharing {
    pub(crate) const NONE: &Self = &Self {
        concurrency_key: None,
        fairness_key: None,
        weight: None,
        requires: Resources::new(),
        idempotent: false,
    };

    /// Returns the value of [`NewJob::sharing`](super::NewJob::sharing) for these options.
    pub fn shared(self) -> Option<Arc<Self>> {
        (self != *Self::NONE).then(|| Arc::new(self))
    }

    /// Whether the job has a concurrency key, a fairness key or required resources. Other jobs can overtake such a job.
    pub(crate) fn is_keyed(&self) -> bool {
        self.concurrency_key.is_some() || self.fairness_key.is_some() || !self.requires.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        let keys = self.concurrency_key.iter().chain(&self.fairness_key);
        keys.map(|key| key.len()).sum::<usize>() + self.requires.bytes()
    }
}

/// Decodes the `Sharing` of a job. It usually equals that of a recent job, and both jobs then use the same allocation.
pub(super) fn decode<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Arc<Sharing>>, D::Error> {
    static RECENT: LazyLock<Mutex<DecodeCache<Sharing>>> = LazyLock::new(Mutex::default);
    struct Recent(Arc<Sharing>);
    impl<'de> Deserialize<'de> for Recent {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
            let mut recent = lock(&RECENT);
            recent.decode(from).map(Self)
        }
    }
    Ok(Option::<Recent>::deserialize(from)?.map(|recent| recent.0))
}

/// Declares groups of settings with their defaults.
macro_rules! settings {
    ($($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $field:ident: $type:ty = $default:expr,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
        #[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
        #[serde(default, deny_unknown_fields)]
        #[non_exhaustive]
        pub struct $name {
            $($(#[$about])* pub $field: $type,)*
        }

        // Request validation rejects NaN, so equality is reflexive although some fields are floats.
        impl Eq for $name {}

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $default,)* }
            }
        }
    )*};
}

settings! {
    /// Limits on the number of leases that have not ended.
    Concurrency {
        /// The limit for the queue.
        #[serde(deserialize_with = "integer")]
        #[cfg_attr(feature = "server", schema(minimum = 1, maximum = 1_000_000))]
        max: Option<u32> = None,
        /// The limit for each `concurrency_key`.
        #[serde(deserialize_with = "integer")]
        #[cfg_attr(feature = "server", schema(minimum = 1, maximum = 1_000_000))]
        per_key: Option<u32> = None,
    }

    /// Limits on the rate at which attempts begin.
    Rate {
        /// The limit for the queue.
        #[cfg_attr(feature = "server", schema(minimum = 0.00001, maximum = 1_000_000))]
        per_second: Option<f64> = None,
        /// The attempts that can begin at once after a pause. Defaults to those of one second.
        #[serde(deserialize_with = "integer")]
        #[cfg_attr(feature = "server", schema(minimum = 1, maximum = 1_000_000))]
        burst: Option<u32> = None,
        /// The limit for each `concurrency_key`.
        per_key: KeyRate = KeyRate::default(),
    }

    /// The limit on the rate at which the attempts of one `concurrency_key` begin.
    KeyRate {
        #[cfg_attr(feature = "server", schema(minimum = 0.00001, maximum = 1_000_000))]
        per_second: Option<f64> = None,
        /// The attempts that can begin at once after a pause. Defaults to those of one second.
        #[serde(deserialize_with = "integer")]
        #[cfg_attr(feature = "server", schema(minimum = 1, maximum = 1_000_000))]
        burst: Option<u32> = None,
    }

    /// The rule by which a worker that fails jobs receives no more of them.
    Quarantine {
        /// The number of its failed attempts in a row whose jobs other workers have completed. Default 3.
        #[serde(deserialize_with = "integer")]
        #[cfg_attr(feature = "server", schema(minimum = 1, maximum = 1000))]
        failures: u32 = 3,
        /// The time until its probation. Default 60000.
        #[serde(deserialize_with = "integer")]
        #[cfg_attr(feature = "server", schema(minimum = 1, maximum = 31_622_400_000_u64))]
        duration_ms: u64 = 60_000,
    }

    /// The rule by which an idempotent job that runs for unusually long gets a copy on an idle worker.
    Speculation {
        /// A job gets its copy when it has run for longer than this share of the last 100 idempotent jobs. Default 0.95.
        #[cfg_attr(feature = "server", schema(minimum = 0, maximum = 1))]
        quantile: f64 = 0.95,
        /// The maximum number of copies, as a share of all other attempts. Default 0.1.
        #[cfg_attr(feature = "server", schema(minimum = 0, maximum = 1))]
        budget: f64 = 0.1,
    }
}

/// How the `fairness_key`s of a queue share its workers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Fairness {
    /// The keys do not affect the order.
    #[default]
    None,
    /// Within a priority, the keys take turns, and each starts as many jobs as its `weight`.
    Weighted,
}
