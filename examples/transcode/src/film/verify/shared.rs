//! The checks of a film whose workers have done the decoding.
//!
//! Their verdicts can only accept a film. If they leave any doubt, or if a check fails, both files are decoded here.

use super::proof::{self, CheckedRendition, Gap, unproven};
use super::survey::Survey;
use super::{Check, MeasuredRendition, Source, Verified, all_passed, complete, film_root, verify};
use crate::ffmpeg::probe::DecodedSound;
use crate::ffmpeg::{Failure, Tools};
use crate::film::settings::Settings;
use crate::film::tracks::Selection;
use crate::film::verdict::{ChunkVerdict, Verdicts};
use std::path::Path;
use std::time::Instant;

/// The check that says whether the verdicts apply to the result.
const PACKETS: &str = "packets";

/// Runs the checks of [`verify`] with the verdicts of the workers, and adds the check `packets`. `settings` are those of the
/// request. `survey` returns [`Survey::of_source`], and is called only if each chunk has a verdict.
pub fn verify_with_verdicts(
    tools: &Tools,
    source: &Path,
    film: &Path,
    settings: &Settings,
    verdicts: &Verdicts,
    survey: impl FnOnce() -> Result<Option<Survey>, Failure>,
) -> Result<Verified, Failure> {
    let decoded = |reason: &str| {
        Check::not_applicable(
            PACKETS,
            &format!("this host decoded the whole film instead, because {reason}"),
        )
    };
    let packets = match prove(tools, source, film, settings, verdicts, survey) {
        Ok(verified) if all_passed(&verified.checks) => return Ok(verified),
        Ok(_) => decoded("a check has failed"),
        Err(Gap::Unproven(reason)) => decoded(&reason),
        Err(Gap::Changed(reason)) => Check::new(PACKETS, false, reason),
        Err(Gap::Failed(Failure::Unreadable(_))) => decoded("a file has errors"),
        Err(Gap::Failed(failure)) => return Err(failure),
    };
    let tracks = &settings.tracks;
    let mut verified = verify(tools, source, film, tracks, settings.accept_damage)?;
    verified.checks.push(packets);
    Ok(verified)
}

/// Whether these checks have needed no full decode.
pub(crate) fn has_used_verdicts(checks: &[Check]) -> bool {
    let is_proof = |check: &Check| check.name == PACKETS && check.passed == Some(true);
    checks.iter().any(is_proof)
}

fn prove(
    tools: &Tools,
    file: &Path,
    film: &Path,
    settings: &Settings,
    verdicts: &Verdicts,
    survey: impl FnOnce() -> Result<Option<Survey>, Failure>,
) -> Result<Verified, Gap> {
    let began = Instant::now();
    let chunks = all_chunks(verdicts, settings)?;
    let survey = survey()?.ok_or_else(|| unproven("the source has an unusual format"))?;
    proof::covers_source(&chunks, &survey)?;
    let tracks = &settings.tracks;
    let has_dynamic_hdr = chunks.iter().any(|chunk| chunk.source.has_dynamic_hdr);
    let stored = &survey.stored;
    let contents = stored.contents(tools, tracks, has_dynamic_hdr, &verdicts.source_sounds)?;
    if contents.frames != stored.frames() || contents.untimed || contents.ends_abruptly {
        return Err(unproven("the source has unusual times or ends abruptly"));
    }
    let film = film_root(film);
    let source = Source::new(tools, file, contents, film)?;
    let source_s = began.elapsed().as_secs_f64();

    let mut checks = vec![complete(&source.contents, false)];
    let measure = |name: &str, file: &Path| {
        let rendition = CheckedRendition::new(&chunks, name)?;
        measure(tools, file, &survey, &rendition, &verdicts.sounds)
    };
    source.compare_all(tools, tracks, film, &mut checks, measure)?;
    let text = match chunks.len() {
        1 => "identical to the chunk that a worker checked".to_owned(),
        count => format!("identical to the {count} chunks that the workers checked"),
    };
    checks.push(Check::new(PACKETS, true, text));
    Ok(Verified {
        checks,
        source_s,
        film_s: began.elapsed().as_secs_f64() - source_s,
    })
}

fn all_chunks<'a>(
    verdicts: &'a Verdicts,
    settings: &Settings,
) -> Result<Vec<&'a ChunkVerdict>, Gap> {
    if settings.accept_damage {
        return Err(unproven("decoders repair damage in different ways"));
    }
    let chunks: Vec<&ChunkVerdict> = verdicts.chunks.iter().flatten().collect();
    match (chunks.len(), verdicts.chunks.len()) {
        (0, 0) => Err(unproven("a worker of version 0.1.2 has joined it")),
        (0, _) => Err(unproven("it is unusual or damaged")),
        (checked, all) if checked < all => Err(unproven(format!(
            "only {checked} of {all} chunks have a verdict; the others are unusual or damaged"
        ))),
        _ => Ok(chunks),
    }
}

/// Describes one file of the result, if it consists of the checked packets.
fn measure(
    tools: &Tools,
    file: &Path,
    source: &Survey,
    rendition: &CheckedRendition<'_>,
    sounds: &[Option<DecodedSound>],
) -> Result<MeasuredRendition, Gap> {
    let original = &source.streams.video.appearance;
    let result = Survey::of_result(tools, file, original)?;
    let result = result.ok_or_else(|| unproven("the result has unusual packets"))?;
    proof::keeps_sounds(&result, sounds)?;
    rendition.is_content_of(&result, original)?;
    let sounds: Vec<DecodedSound> = sounds.iter().flatten().cloned().collect();
    let has_dynamic_hdr = rendition.has_dynamic_hdr();
    let tracks = Selection::default();
    Ok(MeasuredRendition {
        contents: (result.stored).contents(tools, &tracks, has_dynamic_hdr, &sounds)?,
        resemblance: rendition.resemblance(),
        flashes: rendition.flashes(),
    })
}
