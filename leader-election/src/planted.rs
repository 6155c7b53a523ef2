//! Planted bugs of campaigns and of the sidecar, which the simulation of holders must detect. See [`quorate_core::planted`].

pub(crate) use quorate_core::planted::is_active;

quorate_core::planted_bugs! {
    /// A planted bug.
    {
        /// P4: a sidecar lets the successor be elected although it has reported validity while its application drained.
        ValidityOutlivesDrain,
        /// P4: a sidecar leaves the election while its application relies on a leadership.
        LeftWhileReliedOn,
        /// P3: a sidecar reports its application as the leader, with the token of another candidate.
        TokenOfAnotherLeader,
        /// P11: a campaign keeps waiting after a leadership that it has never observed as valid.
        UnobservedEndIgnored,
        /// P11: a process exits while another task still writes its release to a store.
        ExitBeforeRelease,
    }
}
