//! The report of a film as one HTML file without scripts or links, which can be sent by mail.

use super::plot::{self, Span};
use super::{Account, outcome_name};
use crate::ffmpeg::tool::{self, cannot};
use crate::ffmpeg::{Failure, Tools};
use crate::film::appearance::HIDE_COLORS;
use crate::film::encode::Encoded;
use crate::film::quality::{Quality, Target};
use crate::film::summary::Summary;
use crate::film::tracks::Track;
use crate::job::history::{self, Kind};
use crate::say::{clock, escape, size};
use base64::Engine as _;
use quorate_work_queue::jobs::{Attempt, AttemptOutcome, JobView};
use std::collections::BTreeMap;
use std::path::Path;

/// The text by which a report is recognized.
pub(super) const SIGNATURE: &str = "<footer>Made by Quorate transcode";
/// The number of pictures at the top.
const PICTURES: usize = 5;
/// Maximum number of failed attempts in the table. The plot shows all.
const FAILURES_MAX: usize = 100;
/// The kinds of jobs, in the order of their colors.
const KINDS: [(Kind, &str); 4] = [
    (Kind::Chunk, "chunks"),
    (Kind::Tracks, "sound and subtitles"),
    (Kind::Split, "split"),
    (Kind::Join, "join"),
];

/// Writes the report to `file`.
pub fn write(tools: &Tools, account: &Account, file: &Path) -> Result<(), Failure> {
    let summary = &account.summary;
    let name = account.source.file_name().unwrap_or_default();
    let name = name.to_string_lossy();
    let title = escape(summary.plan.streams.title().unwrap_or(&name));
    let count = |passed| (account.checks.iter().filter(|it| it.passed == Some(passed))).count();
    let verdict = match (count(true), count(false)) {
        (passed, 0) => format!(r#"<b class="good">✓ All {passed} checks passed</b>"#),
        (passed, failed) => {
            let all = passed + failed;
            format!(r#"<b class="bad">✗ {failed} of {all} checks failed</b>"#)
        }
    };
    let body = [
        format!("<header><h1>{title}</h1>{verdict}</header>"),
        format!("<p>{}</p>", escape(&source(&name, summary))),
        (summary
            .notes()
            .iter()
            .map(|it| format!("<p><b>{}</b></p>", escape(it))))
        .collect(),
        // The report is most useful for a film that cannot be read.
        pictures(tools, account).unwrap_or_default(),
        figures(account),
        encoding(account),
        checks(account),
    ];
    let html = page(&title, &body, " Point at a plot to see its values.");
    std::fs::write(file, html).map_err(cannot("write", file))
}

/// The arguments are HTML.
pub(super) fn page(title: &str, body: &[String], footer: &str) -> String {
    format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">\n\
         <title>{title}: transcoding report</title>\n<style>\n{}</style>\n{}\n\
         {SIGNATURE} {}.{footer}</footer></html>\n",
        include_str!("style.css"),
        body.join("\n"),
        env!("CARGO_PKG_VERSION")
    )
}

fn source(name: &str, summary: &Summary) -> String {
    let (plan, video) = (&summary.plan, &summary.plan.streams.video);
    let rate = (summary.recipe.frame_rate().value() * 100.0).round() / 100.0;
    let variable = plan.constant_rate.map_or(" on average", |_| "");
    let (width, height, frames) = (video.width, video.height, plan.frames);
    let mut text =
        format!("{name} · {width}×{height} · {frames} frames, {rate} per second{variable}");
    let languages = |tracks: &[Track]| {
        let names = tracks.iter().map(|it| it.language().unwrap_or("1 track"));
        names.collect::<Vec<_>>().join(", ")
    };
    for (kind, tracks) in [
        ("sound", &plan.streams.audio),
        ("subtitles", &plan.streams.subtitles),
    ] {
        if !tracks.is_empty() {
            text += &format!(" · {kind}: {}", languages(tracks));
        }
    }
    text
}

/// Returns a strip of pictures from all parts of the source.
fn pictures(tools: &Tools, account: &Account) -> Result<String, Failure> {
    let mut command = tools.ffmpeg();
    let (mut graph, mut stack) = (String::new(), String::new());
    for at in 0..PICTURES {
        let second = account.summary.length_s() * at as f64 / PICTURES as f64;
        command.args(["-ss", &format!("{second:.3}"), "-i"]);
        command.arg(&account.source);
        graph +=
            &format!("[{at}:V:0]{HIDE_COLORS},scale=2*round(90*dar):180,setsar=1,setpts=0[p{at}];");
        stack += &format!("[p{at}]");
    }
    command
        .arg("-filter_complex")
        .arg(format!("{graph}{stack}hstack={PICTURES}"))
        .args(["-an", "-frames:v", "1", "-q:v", "4", "-f", "mjpeg", "-"]);
    let mut jpeg = Vec::new();
    tool::blocks(command, 1, |byte| jpeg.extend(byte))?;
    let jpeg = base64::engine::general_purpose::STANDARD.encode(jpeg);
    Ok(match jpeg.is_empty() {
        true => String::new(),
        false => {
            format!(r#"<img alt="Pictures of the source" src="data:image/jpeg;base64,{jpeg}">"#)
        }
    })
}

fn figures(account: &Account) -> String {
    let (length_s, took_s) = (account.summary.length_s(), history::span_s(&account.jobs));
    let figures = [
        ("Length".to_owned(), clock(length_s)),
        (
            format!("Result, from {}", size(account.source_bytes)),
            size(account.film_bytes),
        ),
        ("Time in the queue".to_owned(), clock(took_s)),
        (
            "Speed, of real time".to_owned(),
            format!("{:.2}×", length_s / took_s.max(1e-3)),
        ),
    ];
    // A copy has not waited for a queue.
    let count = if account.summary.copy.is_some() {
        2
    } else {
        figures.len()
    };
    cards(&figures[..count])
}

/// Shows names with their values.
pub(super) fn cards(figures: &[(String, String)]) -> String {
    let figures = figures
        .iter()
        .map(|(name, value)| format!("<div><dt>{name}</dt><dd>{value}</dd></div>"));
    format!("<dl>{}</dl>", String::from_iter(figures))
}

/// Returns the sections about the chunks and their jobs. A copy has none.
fn encoding(account: &Account) -> String {
    let summary = &account.summary;
    if summary.copy.is_some() {
        return String::new();
    }
    let sections = [
        renditions(summary),
        quality(summary),
        bit_rate(summary),
        workers(&account.jobs),
        attempts(&account.jobs),
    ];
    sections.join("\n")
}

fn renditions(summary: &Summary) -> String {
    let (recipe, settings) = (&summary.recipe, &summary.recipe.settings);
    let rows = recipe.renditions.iter().zip(&summary.encoded).enumerate();
    let rows = rows.map(|(at, (rendition, chunks))| {
        let quality = |metric, decimals: usize| match summary.quality(chunks, metric) {
            Some((mean, worst)) => format!("{mean:.decimals$} ({worst:.decimals$})"),
            None => "not measured".to_owned(),
        };
        let again = chunks.iter().filter(|it| it.tries > 1).count();
        vec![
            key(&format!("c{at}"), &rendition.name()),
            format!("{}×{}", rendition.width, rendition.height),
            (rendition.rung.kbps).map_or("constant quality".into(), |it| format!("{it} kbit/s")),
            format!("{:.0} kbit/s", summary.kbps(chunks)),
            quality(|it| it.ssim, 4),
            quality(|it| it.psnr, 1),
            format!("{again} of {} chunks", chunks.len()),
        ]
    });
    let head = [
        "",
        "Size",
        "Requested",
        "Bit rate",
        "SSIM (worst chunk)",
        "PSNR in dB (worst)",
        "Encoded again",
    ];
    let text = format!(
        "{} with {} bits and the preset {}, packaged as {}.",
        settings.codec.name(),
        if recipe.is_deep() { 10 } else { 8 },
        settings.preset,
        format!("{:?}", settings.package()).to_uppercase(),
    );
    section("Renditions", &escape(&text), &table(&head, rows))
}

/// Returns a line for each rendition, and their legend. `value` receives a chunk and its length.
fn series(
    summary: &Summary,
    decimals: usize,
    value: impl Fn(&Encoded, f64) -> Option<f64>,
) -> (Vec<Vec<Span>>, String) {
    let renditions = summary.recipe.renditions.iter().zip(&summary.encoded);
    let lines = renditions.enumerate().map(|(at, (rendition, chunks))| {
        let (name, class) = (rendition.name(), format!("c{at}"));
        let chunks = summary.plan.chunks.iter().zip(chunks).enumerate();
        let spans = chunks.filter_map(|(number, (chunk, encoded))| {
            let (start_s, length_s) = (chunk.start_us as f64 / 1e6, chunk.length_us as f64 / 1e6);
            let value = value(encoded, length_s.max(1e-3))?;
            Some(Span {
                start_s,
                end_s: start_s + length_s,
                value,
                class: class.clone(),
                title: format!(
                    "{name}, chunk {number}: {value:.decimals$} in try {}",
                    encoded.tries
                ),
                is_marked: encoded.tries > 1,
            })
        });
        (spans.collect::<Vec<_>>(), key(&class, &name))
    });
    lines.unzip()
}

fn quality(summary: &Summary) -> String {
    let heading = "Quality of each chunk";
    let (name, decimals, metric, target): (_, _, fn(Quality) -> f64, _) =
        match summary.recipe.settings.quality {
            Some(Target::Psnr(least)) => ("PSNR in dB", 1, |it| it.psnr, Some(least)),
            Some(Target::Ssim(least)) => ("SSIM", 4, |it| it.ssim, Some(least)),
            None => ("SSIM", 4, |it| it.ssim, None),
        };
    let (lines, legend) = series(summary, decimals, |it, _| it.quality.map(metric));
    if lines.iter().any(Vec::is_empty) {
        let text = "It was not measured, because the film was first started without a report. --again measures it.";
        return section(heading, text, "");
    }
    let marks = target.map_or(
        "",
        |_| " The dashed line is the target, and a dot marks a chunk that was encoded again.",
    );
    let text = format!("{name} against the source in the same size.{marks}<br>{legend}");
    section(heading, &text, &plot::steps(heading, &lines, target, false))
}

fn bit_rate(summary: &Summary) -> String {
    let heading = "Bit rate of each chunk";
    let (lines, legend) = series(summary, 0, |it, s| Some(it.bytes as f64 / 125.0 / s));
    let text = format!("In kbit/s, without the sound.<br>{legend}");
    section(heading, &text, &plot::steps(heading, &lines, None, true))
}

fn all_attempts(jobs: &[JobView]) -> impl Iterator<Item = (&JobView, &Attempt)> {
    (jobs.iter()).flat_map(|job| job.attempts.iter().map(move |attempt| (job, attempt)))
}

fn is_failure(attempt: &Attempt) -> bool {
    attempt.outcome != Some(AttemptOutcome::Completed)
}

/// Returns the attempts of each worker in the order of their starts, and the legend of their colors.
fn spans(jobs: &[JobView]) -> (BTreeMap<&str, Vec<Span>>, String) {
    let mut attempts: Vec<_> = all_attempts(jobs).collect();
    attempts.sort_by_key(|(_, attempt)| attempt.started);
    let mut workers = BTreeMap::<_, Vec<_>>::new();
    for (job, attempt) in &attempts {
        let start_s = attempt.started.saturating_ms_since(attempts[0].1.started) as f64 / 1e3;
        let seconds = history::seconds(attempt).unwrap_or(0.0);
        let kind = KINDS.iter().position(|(it, _)| *it == history::kind(job));
        let outcome = attempt.outcome.map_or("running", outcome_name);
        workers.entry(&*attempt.worker).or_default().push(Span {
            start_s,
            end_s: start_s + seconds,
            value: seconds,
            class: match is_failure(attempt) {
                true => "bad".to_owned(),
                false => format!("c{}", kind.unwrap_or(0)),
            },
            title: format!("{}: {outcome} after {}", history::name(job), clock(seconds)),
            is_marked: false,
        });
    }
    let kinds = KINDS.iter().zip(0..);
    let legend: String = (kinds.map(|((_, name), at)| key(&format!("c{at}"), name))).collect();
    (workers, legend + &key("bad", "lost or failed"))
}

fn workers(jobs: &[JobView]) -> String {
    let heading = "Time of each worker";
    let (workers, legend) = spans(jobs);
    let rows = workers.into_iter().map(|(name, spans)| {
        let mut sums = BTreeMap::<_, f64>::new();
        for span in &spans {
            // Failures come last.
            *sums.entry((span.class == "bad", &span.class)).or_default() += span.value;
        }
        let mut total_s = 0.0;
        let stacked = sums.into_iter().map(|((_, class), seconds)| {
            let start_s = total_s;
            total_s += seconds;
            Span {
                start_s,
                end_s: total_s,
                class: class.clone(),
                title: clock(seconds),
                ..spans[0].clone()
            }
        });
        let stacked: Vec<Span> = stacked.collect();
        let total = format!("{}, {} jobs", clock(total_s), spans.len());
        ([name.to_owned(), total], stacked)
    });
    let plot = plot::bars(heading, &rows.collect::<Vec<_>>());
    let text = format!("The sum for each kind of job.<br>{legend}");
    section(heading, &text, &plot)
}

fn attempts(jobs: &[JobView]) -> String {
    let (workers, legend) = spans(jobs);
    let rows = workers.into_iter();
    let rows = rows.map(|(name, spans)| ([name.to_owned(), String::new()], spans));
    let mut content = plot::bars("Attempts", &rows.collect::<Vec<_>>());
    let failures = || all_attempts(jobs).filter(|(_, attempt)| is_failure(attempt));
    if failures().next().is_some() {
        let rows = failures().take(FAILURES_MAX).map(|(job, attempt)| {
            let last = job.attempts.last().map_or("", |it| &it.worker);
            let outcome = attempt.outcome.map_or("running", outcome_name);
            let cells = [
                &history::name(job),
                &*attempt.worker,
                outcome,
                &attempt.error,
                last,
            ];
            cells.map(escape).to_vec()
        });
        content += &table(
            &["Job", "Worker", "Outcome", "Reason", "Completed by"],
            rows,
        );
    }
    let text = format!(
        "{} jobs took {} attempts. A lost attempt lasts until its lease expires.<br>{legend}",
        jobs.len(),
        all_attempts(jobs).count()
    );
    section("Attempts", &text, &content)
}

fn checks(account: &Account) -> String {
    let rows = super::grouped(&account.checks)
        .into_iter()
        .map(|(renditions, check)| {
            let verdict = match check.passed {
                Some(true) => r#"<span class="good">✓ passed</span>"#,
                Some(false) => r#"<b class="bad">✗ failed</b>"#,
                None => "skipped",
            };
            let [name, renditions, seen] = [check.name, &renditions, &check.seen].map(escape);
            vec![name, renditions, verdict.to_owned(), seen]
        });
    let text = match account.summary.copy {
        Some(_) => "The copy was compared with the source.",
        None => "Each rendition was decoded and compared with the source, frame by frame.",
    };
    section("Checks", text, &table(&["Check", "", "", "Measured"], rows))
}

pub(super) fn section(heading: &str, text: &str, content: &str) -> String {
    format!("<section><h2>{heading}</h2><p>{text}</p>{content}</section>")
}

/// The cells are HTML.
pub(super) fn table(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let rows: String = (rows.map(|row| format!("<tr><td>{}", row.join("<td>")))).collect();
    format!("<table><tr><th>{}{rows}</table>", head.join("<th>"))
}

/// Returns an entry of a legend.
fn key(class: &str, name: &str) -> String {
    format!(r#"<i class="{class}">{name}</i>"#)
}
