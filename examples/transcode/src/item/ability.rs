//! Decides whether this worker can encode a chunk. If it cannot, it returns the job for the other workers, with a line that
//! the client recognizes. All workers can do the other jobs of a film.

use super::payload::Payload;
use super::{Contract, ENCODE, Piece, read_json};
use crate::ffmpeg::{self, Failure, Tools};
use crate::film::encoder::{self, Obstacle};
use crate::film::recipe::Recipe;

/// The start of the line with which a worker returns a job. The reason follows.
const RETURNED: &str = "this worker cannot encode the film: ";
/// The start of a reason that does not apply to other films.
const ONLY_THIS_FILM: &str = "with this size or depth, ";

/// Returns the line with which the worker returns the job, if it cannot use its encoder or does not accept an option. `allowed`
/// are the keys that the operator allows besides the harmless ones. A worker must call this before [`run`](super::run).
pub fn obstacle(tools: &Tools, contract: &Contract, allowed: &[String]) -> Option<String> {
    let recipe = recipe(contract)?;
    let settings = &recipe.settings;
    // The usual encoder is rarely missing, so its chunks need not pay for another start of ffmpeg.
    if settings.encoder.is_plain(settings.codec) {
        return None;
    }
    let obstacle = encoder::try_out(
        tools,
        settings,
        &recipe.renditions,
        recipe.is_deep(),
        allowed,
    )
    .err()?;
    Some(match encoder::try_small(tools, settings, allowed) {
        Ok(()) => format!("{RETURNED}{ONLY_THIS_FILM}{obstacle}"),
        Err(general) => format!("{RETURNED}{general}"),
    })
}

/// Whether the worker that has given this reason can encode other films with the same options.
pub(crate) fn concerns_one_film(reason: &str) -> bool {
    reason.starts_with(ONLY_THIS_FILM)
}

/// Like [`obstacle`], for a job that has failed because ffmpeg lacks its encoder.
pub fn obstacle_in(failure: &Failure, tools: &Tools, contract: &Contract) -> Option<String> {
    if !ffmpeg::may_lack_encoder(failure) {
        return None;
    }
    let settings = recipe(contract)?.settings;
    let name = settings.encoder.name(settings.codec).to_owned();
    let is_missing = ffmpeg::has_encoder(tools, &name) == Ok(false);
    is_missing.then(|| format!("{RETURNED}{}", Obstacle::Missing { name }))
}

/// Returns the reason in the output of an attempt, if its worker has returned the job with such a line.
pub(crate) fn reason_in(output: &str) -> Option<&str> {
    output.trim().lines().last()?.strip_prefix(RETURNED)
}

/// Returns the recipe of a job that encodes a chunk. A payload that cannot be read makes the job itself fail.
fn recipe(contract: &Contract) -> Option<Box<Recipe>> {
    if contract.stage != ENCODE {
        return None;
    }
    match read_json::<Payload<Piece>>(&contract.item).ok()?.content {
        Piece::Chunk { recipe, .. } => Some(recipe),
        _ => None,
    }
}
