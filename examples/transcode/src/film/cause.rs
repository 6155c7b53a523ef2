//! The causes for which a film gets no result. The summary of a batch groups the films by them.
//!
//! A worker can return only a line of text, and a record stores that line. [`Cause::refusal`] therefore writes the cause as
//! the opening of the line, and [`Cause::read`] reads it back.

use super::property::{self, Property};
use super::tracks::Selection;
use crate::ffmpeg::Failure;
use clap::ValueEnum as _;

/// The last words of the refusal of a loss. The option that accepts it precedes them.
const LOSS_END: &str = " to accept this loss";

/// In the order of the summary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// `--drop` does not accept a loss.
    NeedsDrop,
    NeedsCodec,
    Damaged,
    /// Not even its header can be read.
    Unreadable,
    /// The detail has the command that repairs it.
    NeedsRepair,
    LooksWrong,
    FailedCheck,
    /// A file has the name of the result, and may not be replaced.
    NameTaken,
    /// Another source gets the same name.
    SameName,
    /// A failure of ffmpeg, of this host or of the cluster.
    Other,
}

/// The words before and after the detail in the reason of each cause.
const FRAMES: [(Cause, &str, &str); 9] = [
    (Cause::NeedsDrop, "the result cannot keep ", LOSS_END),
    (Cause::NeedsCodec, "the codec does not fit the film: ", ""),
    (
        Cause::Damaged,
        "the film is incomplete or damaged: ",
        "; get a complete copy, or use --accept-damage to transcode what can be read",
    ),
    (Cause::Unreadable, "the file cannot be read as a film: ", ""),
    (Cause::NeedsRepair, "the film needs a repair: ", ""),
    (Cause::LooksWrong, "the result would look wrong: ", ""),
    (Cause::FailedCheck, "the result has failed a check: ", ""),
    (
        Cause::NameTaken,
        "the name of the result is taken: ",
        "; move or delete it to transcode this film",
    ),
    (
        Cause::SameName,
        "two films would get the same name: ",
        "; rename one, or pass the directory above both",
    ),
];

impl Cause {
    /// Returns the failure of a film for this cause.
    pub(crate) fn refusal(self, detail: impl std::fmt::Display) -> Failure {
        Failure::Unreadable(self.reason(detail))
    }

    /// Returns the text of such a failure.
    pub(crate) fn reason(self, detail: impl std::fmt::Display) -> String {
        match FRAMES.iter().find(|(cause, ..)| *cause == self) {
            Some((_, opening, end)) => format!("{opening}{detail}{end}"),
            None => detail.to_string(),
        }
    }

    /// Returns the cause and the detail of a reason.
    pub(crate) fn read(reason: &str) -> (Self, &str) {
        let found = FRAMES.iter().find_map(|(cause, opening, end)| {
            let detail = reason.strip_prefix(opening)?;
            Some((*cause, detail.strip_suffix(end).unwrap_or(detail)))
        });
        found.unwrap_or((Self::Other, reason))
    }
}

/// Returns the failure of a film whose result would lose these properties, which `tracks` does not accept.
pub(super) fn refused_loss(lost: &[Property], tracks: &Selection) -> Failure {
    let matroska = if lost.contains(&Property::Attachments) {
        "use --package mkv to keep the files, or "
    } else {
        ""
    };
    Cause::NeedsDrop.refusal(format_args!(
        "the {} of the film; {matroska}add {}",
        property::describe(lost),
        tracks.option_to_accept(lost)
    ))
}

/// Returns a detail without the advice that the summary gives once for its group.
pub(crate) fn for_summary(cause: Cause, detail: &str) -> String {
    match (cause, detail.split_once("; ")) {
        (Cause::NeedsDrop, Some((lost, _))) => format!("the result cannot keep {lost}"),
        _ => detail.to_owned(),
    }
}

/// Returns the values of `--drop` in the detail of a [`refused_loss`].
pub(crate) fn advised_drops(detail: &str) -> Vec<Property> {
    let list = detail.rsplit(' ').next().unwrap_or_default();
    let values = list.split(',').map(|name| Property::from_str(name, false));
    values.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_is_read_from_its_reason() {
        let causes = FRAMES.iter().map(|(cause, ..)| *cause);
        for cause in causes.chain([Cause::Other]) {
            let detail = "the film needs; a: detail";
            assert_eq!(Cause::read(&cause.reason(detail)), (cause, detail));
        }
    }

    #[test]
    fn the_advice_for_a_loss_keeps_the_default() {
        let reason = refused_loss(&[Property::OtherVideos], &Selection::default()).to_string();
        let (cause, detail) = Cause::read(&reason);
        assert_eq!(cause, Cause::NeedsDrop);
        let expected = [Property::Default, Property::OtherVideos];
        assert_eq!(advised_drops(detail), expected);
    }
}
