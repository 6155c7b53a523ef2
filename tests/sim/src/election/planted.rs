//! Planted bugs of a client, to prove that the checks detect them. See [`quorate_core::planted`].

pub(super) use quorate_core::planted::is_active;

quorate_core::planted_bugs! {
    /// A bug of a lease holder, or of its use of the register.
    {
        /// P4: the holder reads its clock after the acknowledgement instead of before the renewal.
        TimeReadAfterAck,
        /// P4: the holder continues to act as leader after it resigned.
        ResignKeepsTrust,
        /// P4: an acknowledgement extends a leadership that the session has lost.
        LossIgnored,
        /// Fenced register: a new leader reads before it has sealed its token.
        NoSeal,
    }
}
