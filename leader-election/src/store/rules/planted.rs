//! Planted bugs of the rules for stores, which show that the simulator detects them. See [`quorate_core::planted`].

pub(super) use quorate_core::planted::is_active;

quorate_core::planted_bugs! {
    /// A planted bug. Each breaks a promise in `docs/promises.md`.
    {
        /// P4: a renewal is acknowledged by a write that began before it arrived.
        AckByOlderWrite,
        /// P4: a renewal is acknowledged although the outcome of its write is unknown.
        AckOfUnknownWrite,
        /// P4: a renewal is acknowledged although its write has met another version.
        AckOfConflict,
        /// P4: a challenger counts from before the read that showed a change, and not from its response.
        CountsFromBeforeRead,
        /// P4: a challenger does not start its wait again at a renewal.
        RenewalOverlooked,
        /// P4: a challenger waits for its own TTL, and not for that of the holder.
        WaitsOwnTtl,
        /// P4: a challenger does not allow for the drift of the clocks.
        DriftIgnored,
        /// P4: a candidate that finds no record does not wait.
        MissingRecordIsVacant,
        /// P4: a process takes a record with the ID of its candidate for its own.
        OwnByCandidateId,
        /// P4: a revocation lets a challenger take over at once.
        RevokedIsVacant,
        /// P4: a process releases a revoked lease while its application may still act.
        RevokedIsReleased,
        /// P4: a challenger does not wait for the holder from another program.
        ForeignIsVacant,
        /// P3: an acquisition begins a leadership however late it ends, so that a restore revives an old token.
        LateAcquisitionLeads,
        /// P3: a token is the previous one plus one, also after a deletion or a restore.
        TokenIgnoresClock,
        /// P3: a token comes from the clock alone.
        TokenIgnoresRecord,
    }
}
