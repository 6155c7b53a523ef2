//! Explains why a sidecar with `--election` does not campaign, if its settings name no way to watch the application.
//!
//! This cannot be an error at the start, because an event stream that the application opens later is a proof too.

use super::Api;
use quorate_core::types::Name;
use tokio::sync::watch;

/// The text for the log and for responses.
pub(crate) const MISSING_PROOF: &str = "the sidecar does not campaign, because it has no proof that the application is alive: \
    set QUORATE_APP_HEALTH_URL (--app-health-url) or QUORATE_APP_PID (--app-pid), or let the application keep an event stream open";

/// The campaign of a sidecar whose only possible proof is an event stream.
#[derive(Clone)]
pub(crate) struct UnwatchedCampaign {
    pub(crate) election: Name,
    pub(crate) is_proven: watch::Receiver<bool>,
}

impl Api {
    /// Returns the warning for a response about this election, while its campaign lacks the proof.
    pub(super) fn warning(&self, election: &Name) -> Option<&'static str> {
        let campaign = self.unwatched.as_ref()?;
        (campaign.election == *election && !*campaign.is_proven.borrow()).then_some(MISSING_PROOF)
    }
}
