//! The end of a batch: the failed films by their causes, each group with one command, and what the results lack.
//!
//! An advised option must not change the good results. It is therefore a permission, or its command names only the failed films.

use super::command::{self, Command};
use super::options::Options;
use super::tally::{Row, State, Tally, Totals};
use crate::film::cause::{self, Cause};
use crate::film::property::{self, Property};
use crate::say::duration;
use quorate_core::text::count;
use std::collections::{BTreeMap, BTreeSet};

/// The failed films with one cause, each with its detail.
pub(crate) type Group<'a> = Vec<(&'a Row, String)>;

pub(crate) fn groups(rows: &[Row]) -> BTreeMap<Cause, Group<'_>> {
    let mut groups: BTreeMap<Cause, Group<'_>> = BTreeMap::new();
    for row in rows {
        if let Some((cause, detail)) = row.failure() {
            groups.entry(cause).or_default().push((row, detail));
        }
    }
    groups
}

/// Returns what a sentence says about this number of films with a cause.
pub(crate) fn verdict(cause: Cause, films: usize) -> String {
    let (one, several, rest) = match cause {
        Cause::NeedsDrop => ("needs", "need", "an option to accept a loss"),
        Cause::NeedsCodec => ("needs", "need", "another codec"),
        Cause::Damaged => ("is", "are", "damaged or incomplete"),
        Cause::Unreadable => ("is", "are", "not readable as a video"),
        Cause::NeedsRepair => ("needs", "need", "a repair"),
        Cause::LooksWrong => ("would", "would", "look wrong"),
        Cause::FailedCheck => ("has", "have", "a result that fails a check"),
        Cause::NameTaken => ("has", "have", "another file in the place of the result"),
        Cause::SameName => ("has", "have", "the same name as another film"),
        Cause::Other => ("has", "have", "met an error"),
    };
    format!("{} {rest}", if films == 1 { one } else { several })
}

/// Returns what the user can do about a group, as words that a command follows.
pub(crate) fn remedy(cause: Cause) -> &'static str {
    match cause {
        Cause::NeedsDrop => "To accept that loss, which repeats no other film",
        Cause::NeedsCodec => "To convert only them to H.264, in a directory of their own",
        Cause::Damaged => {
            "Get a complete copy if you can. To convert what can be read, which repeats no other film"
        }
        Cause::Unreadable => {
            "Get another copy, or move them away. To see what ffprobe finds in the first"
        }
        Cause::NeedsRepair => {
            "Run the command of each, put its OUT.mkv in the place of the film, and then"
        }
        Cause::LooksWrong => "To copy them as they are",
        Cause::FailedCheck => "To see all checks of the first",
        Cause::NameTaken => "Move those files away, or name another --output, and then",
        Cause::SameName => "Rename them, or pass the directory above them, and then",
        Cause::Other => "To try them again, once the cause is gone",
    }
}

/// Returns the command that follows the [`remedy`] of a group.
fn advised_command(cause: Cause, group: &Group<'_>, options: &Options, typed: Command) -> Command {
    let films = || group.iter().map(|(row, _)| row.path.as_path());
    let output = options.one.output.clone().unwrap_or_default();
    let (first, _) = group[0];
    match (cause, &first.failed_result) {
        (Cause::NeedsDrop, _) => {
            let given = options.one.task.settings.tracks.drop.iter().copied();
            let advised = group
                .iter()
                .flat_map(|(_, detail)| cause::advised_drops(detail));
            let mut values: BTreeSet<Property> = given.chain(advised).collect();
            values.remove(&Property::Nothing);
            let values: Vec<Property> = values.into_iter().collect();
            typed
                .without("--drop")
                .with(property::option(&values).split(' '))
        }
        (Cause::NeedsCodec, _) => {
            let others = typed
                .without("--codec")
                .without("--crf")
                .without("--encoder")
                .without("--encoder-option")
                .without("--output")
                .without("-o");
            let directory = command::argument(&output.join("h264/"));
            others
                .without_inputs(&options.inputs())
                .with(["--output".into(), directory])
                .with_files(films())
        }
        (Cause::Damaged, _) => typed.with(["--accept-damage"]),
        (Cause::Unreadable, _) => {
            Command::new(["ffprobe", "-hide_banner"]).with_files(films().take(1))
        }
        (Cause::LooksWrong, _) => {
            Command::new(["cp", "-pn", "--parents"]).with_files(films().chain([&*output]))
        }
        (Cause::FailedCheck, Some(result)) => verify_command(options)
            .with(["--source"])
            .with_files([&*first.path, result]),
        (Cause::NeedsRepair | Cause::NameTaken | Cause::SameName, _) => typed,
        (Cause::FailedCheck | Cause::Other, _) => typed.with(["--retry"]),
    }
}

/// Returns `transcode verify` with the options of the batch that it needs.
fn verify_command(options: &Options) -> Command {
    let settings = options.settings();
    let mut command = Command::new(["transcode", "verify"]);
    for (option, choice) in [
        ("--audio", &settings.tracks.audio),
        ("--subtitles", &settings.tracks.subtitles),
    ] {
        if choice != "all" {
            command = command.with([option, choice]);
        }
    }
    if !settings.tracks.drop.is_empty() {
        command = command.with(property::option(&settings.tracks.drop).split(' '));
    }
    command = command.with(settings.tracks.becomes_sdr().then_some("--sdr"));
    command.with(settings.accept_damage.then_some("--accept-damage"))
}

/// Returns the number of results that lack each property of their sources.
pub(crate) fn left_out(rows: &[Row]) -> BTreeMap<Property, u64> {
    let mut counts = BTreeMap::new();
    for lost in rows
        .iter()
        .filter_map(Row::facts)
        .flat_map(|facts| &facts.left_out)
    {
        *counts.entry(*lost).or_default() += 1;
    }
    counts
}

/// Returns a warning for each requested language or number that no film has. It is probably a typing error.
pub(crate) fn warnings(rows: &[Row]) -> Vec<String> {
    let missing = rows.iter().filter_map(|row| {
        let of_result = row.facts().map(|facts| &facts.missing_tracks);
        of_result.or(row.missing_tracks.as_ref())
    });
    let everywhere = missing.cloned().reduce(|mut common, own| {
        common.retain(|name| own.contains(name));
        common
    });
    let warning = |name| {
        format!("Warning: no film has a track for {name}. Languages are codes such as eng or de.")
    };
    everywhere.into_iter().flatten().map(warning).collect()
}

/// Returns the text at the end of a batch. Scripts read its last line.
pub(super) fn text(tally: &Tally, options: &Options, typed: &Command) -> String {
    let rows = &tally.rows;
    let mut paragraphs = Vec::new();
    paragraphs.extend(losses(rows));
    paragraphs.extend(renewal(rows, typed));
    paragraphs.extend(warnings(rows));
    for (cause, group) in groups(rows) {
        let mut text = format!(
            "{} {}:\n",
            count(group.len() as u64, "film"),
            verdict(cause, group.len())
        );
        for (row, detail) in &group {
            text += &format!(
                "  {}: {}\n",
                row.source,
                cause::for_summary(cause, detail).replace('\n', "\n    ")
            );
        }
        let command = advised_command(cause, &group, options, typed.clone());
        paragraphs.push(format!("{text}{}:\n  {command}", remedy(cause)));
    }
    let all = Totals::of(rows);
    let mut last = String::new();
    if rows
        .iter()
        .any(|row| matches!(row.state, State::Unchanged(_)))
    {
        last += "The unchanged films have a good result from an earlier run.\n";
    }
    let took = duration(tally.took.as_secs_f64());
    paragraphs.push(format!(
        "{last}{}; {} in all; took {took}",
        tally.counts(),
        all.saved()
    ));
    format!("\n{}", paragraphs.join("\n\n"))
}

/// Returns the last line of a dry run.
pub(super) fn forecast(tally: &Tally, excluded: usize) -> String {
    match excluded {
        0 => tally.forecast(),
        films => format!(
            "{}, {} excluded",
            tally.forecast(),
            count(films as u64, "film")
        ),
    }
}

fn losses(rows: &[Row]) -> Option<String> {
    let line = |(lost, films): (Property, u64)| {
        format!("\n  {}: {}", lost.description(), count(films, "film"))
    };
    let lines: String = left_out(rows).into_iter().map(line).collect();
    (!lines.is_empty())
        .then(|| format!("Left out of the results, so keep the sources if you need it:{lines}"))
}

/// Returns the paragraph about the results that lack the tags for galleries.
pub(super) fn renewal(rows: &[Row], typed: &Command) -> Option<String> {
    let results = rows
        .iter()
        .filter_map(Row::facts)
        .filter(|facts| facts.lacks_tags)
        .count();
    (results > 0).then(|| {
        format!(
            "Tags that galleries read, such as the place and the camera, are missing in {} of version 0.1.2. To add them, which \
             encodes nothing:\n  {}",
            count(results as u64, "result"),
            typed.clone().with(["--renew"])
        )
    })
}
