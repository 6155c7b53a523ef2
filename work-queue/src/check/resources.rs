//! Checks the resources that a job requires or a worker provides.

use super::field::{COUNT_MAX, at_most, range, within};
use crate::machine::{Resource, Resources, limits};
use quorate_core::error::Error;

/// Checks the resources of a job or worker. Names and labels may contain only a few special characters, so that later versions
/// can use the others as operators.
pub fn resources(field: &str, resources: &Resources) -> Result<(), Error> {
    at_most(field, resources.iter().len(), limits::RESOURCES_MAX)?;
    let max = limits::RESOURCE_NAME_BYTES_MAX;
    let word = |word: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/:+".contains(&byte);
        ensure!(
            (1..=max).contains(&word.len()) && word.bytes().all(is_allowed),
            InvalidArgument,
            "{field}: {:?} is neither a name nor a label; use 1 to {max} letters, digits and ._-/:+",
            word.chars().take(max).collect::<String>()
        );
        Ok(())
    };
    for (name, resource) in resources.iter() {
        word(name)?;
        match resource {
            Resource::Quantity(amount) => {
                range(name, *amount, 0..=COUNT_MAX).map_err(|e| within(field, e))?;
            }
            Resource::Labels(labels) => {
                ensure!(
                    !labels.is_empty(),
                    InvalidArgument,
                    "{field}: {name} has no value; give it a quantity or labels"
                );
                at_most(name, labels.len(), limits::RESOURCE_LABELS_MAX)
                    .map_err(|e| within(field, e))?;
                labels.iter().try_for_each(|label| word(label))?;
            }
        }
    }
    Ok(())
}
