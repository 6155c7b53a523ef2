//! Decides what happens to the place of one copy.

use crate::batch::record::{EDITED, FOREIGN};

/// What is at the place of a copy.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Occupant {
    Nothing,
    /// A file as a batch has written it.
    Own,
    /// A file that was changed after a batch wrote it.
    Edited,
    /// A file that no batch has written.
    Foreign,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    Copy,
    /// The place has the content of the sidecar.
    Nothing,
    /// Another content stays, for this reason.
    Keep(&'static str),
}

/// `is_equal` says whether the occupant has the content of the sidecar.
pub(super) fn step(occupant: Occupant, is_equal: bool) -> Step {
    match occupant {
        Occupant::Nothing => Step::Copy,
        _ if is_equal => Step::Nothing,
        Occupant::Own => Step::Copy,
        Occupant::Edited => Step::Keep(EDITED),
        Occupant::Foreign => Step::Keep(FOREIGN),
    }
}

/// How a copy that no sidecar asks for relates to the films that have a result now.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Relation {
    /// It was made for the result of one of them, perhaps before this command moved that.
    SameResult,
    /// It was made for another result of one of them, or one of their sidecars has its content. The latter remains of a
    /// move by a command that was killed, or had no `--sidecars`.
    Superseded,
    /// Its film is deleted, excluded, unfinished or not among the arguments.
    Unrelated,
}

/// Whether such a copy is removed.
pub(super) fn is_outdated(relation: Relation, has_result: bool) -> bool {
    match relation {
        Relation::SameResult => true,
        Relation::Superseded => !has_result,
        Relation::Unrelated => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unedited_copy_is_replaced() {
        for (occupant, is_equal, expected) in [
            (Occupant::Nothing, false, Step::Copy),
            (Occupant::Own, false, Step::Copy),
            (Occupant::Own, true, Step::Nothing),
            (Occupant::Edited, false, Step::Keep(EDITED)),
            (Occupant::Edited, true, Step::Nothing),
            (Occupant::Foreign, false, Step::Keep(FOREIGN)),
            (Occupant::Foreign, true, Step::Nothing),
        ] {
            assert_eq!(step(occupant, is_equal), expected, "{occupant:?}");
        }
    }

    #[test]
    fn a_copy_stays_with_a_result_that_this_command_does_not_maintain() {
        for (relation, has_result, expected) in [
            (Relation::SameResult, true, true),
            (Relation::Superseded, false, true),
            (Relation::Superseded, true, false),
            (Relation::Unrelated, true, false),
            (Relation::Unrelated, false, false),
        ] {
            assert_eq!(is_outdated(relation, has_result), expected, "{relation:?}");
        }
    }
}
