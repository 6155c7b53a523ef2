//! Validates the image and the resources of a stage.

use super::field::{range, text};
use crate::machine::{Resource, Stage};
use quorate_core::error::Error;

/// The resource of workers that `resources.gpu` requires.
const GPU: &str = "gpu";
/// More devices than a host has.
const GPUS_MAX: u32 = 64;
/// The smallest limits with which a container engine starts a command.
const MILLICPUS_MIN: u64 = 10;
const MEMORY_BYTES_MIN: u64 = 6 << 20;

/// Fails if an engine could take the name of an image for something else, such as an option.
pub fn reference(image: &str) -> Result<(), Error> {
    text("image", image)?;
    let is_valid = |it: char| it.is_ascii_alphanumeric() || "._-/:@[]".contains(it);
    ensure!(
        image.chars().all(is_valid) && !image.starts_with(['-', '.', '/']) && !image.contains("//"),
        InvalidArgument,
        "image: {image:?} is not the name of an image; write it like example/tool:1.2, or example/tool@sha256:DIGEST"
    );
    Ok(())
}

/// Also makes the jobs require their GPUs, so that no two of them share one.
pub(super) fn of_stage(stage: &mut Stage) -> Result<(), Error> {
    stage.image.as_deref().map_or(Ok(()), reference)?;
    let Some(resources) = &stage.resources else {
        return Ok(());
    };
    ensure!(
        resources.cpu.is_none() || resources.millicpus() >= Some(MILLICPUS_MIN),
        InvalidArgument,
        "resources: cpu: write a number of processors from 0.01, such as 2 or \"500m\""
    );
    ensure!(
        resources.memory.is_none() || resources.memory_bytes() >= Some(MEMORY_BYTES_MIN),
        InvalidArgument,
        "resources: memory: write at least 6Mi, with one of the units Ki, Mi, Gi, Ti, k, M, G and T, such as \"4Gi\""
    );
    if let Some(gpus @ 1..) = resources.gpu {
        range("resources: gpu", gpus, 0..=GPUS_MAX)?;
        let (requires, same) = (&mut stage.job.requires, Resource::Quantity(gpus.into()));
        ensure!(
            requires
                .iter()
                .all(|(name, it)| **name != *GPU || *it == same),
            InvalidArgument,
            "resources: gpu: job.requires has another value for gpu; leave it out there"
        );
        *requires = std::mem::take(requires).quantity(GPU, gpus.into());
    }
    Ok(())
}

#[cfg(test)]
#[cfg(feature = "pipeline-files")]
mod tests {
    use crate::machine::{PipelineSpec, Resources};
    use quorate_core::types::Name;

    fn checked(fields: &str) -> Result<PipelineSpec, String> {
        let text = format!("[[stages]]\nname = 'a'\ncommand = ['x']\n{fields}");
        let mut spec = PipelineSpec::from_toml(&text).map_err(|it| it.detail)?;
        // The cluster checks it again.
        for _ in 0..2 {
            spec.check(&Name::new("p").unwrap())
                .map_err(|it| it.detail)?;
        }
        Ok(spec)
    }

    #[test]
    fn amounts_have_the_meaning_that_kubernetes_gives_them() {
        for (text, millicpus, bytes) in [
            ("cpu = 2, memory = '4Gi'", 2_000, 4 << 30),
            ("cpu = 0.25, memory = '1.5G'", 250, 1_500_000_000),
            ("cpu = '500m', memory = 7000000", 500, 7_000_000),
        ] {
            let fields = format!("image = 'i'\nresources = {{ {text}, gpu = 2 }}");
            let stage = checked(&fields).unwrap().stages.remove(0);
            let resources = stage.resources.unwrap();
            assert_eq!(resources.millicpus(), Some(millicpus));
            assert_eq!(resources.memory_bytes(), Some(bytes));
            assert_eq!(stage.job.requires, Resources::new().quantity("gpu", 2));
        }
    }

    #[test]
    fn an_unclear_image_or_amount_is_refused() {
        for (fields, remedy) in [
            ("image = '--privileged'", "example/tool"),
            ("image = 'a b'", "example/tool"),
            ("image = 'docker://a'", "example/tool"),
            ("resources.cpu = 1", "with an image"),
            ("image = 'i'\nresources.cpu = -1", "500m"),
            ("image = 'i'\nresources.cpu = '1.2.3'", "500m"),
            ("image = 'i'\nresources.cpus = 1", "`cpu`"),
            ("image = 'i'\nresources.memory = 512", "4Gi"),
            ("image = 'i'\nresources.memory = '512m'", "4Gi"),
            ("image = 'i'\nresources.memory = '99999999999Ti'", "4Gi"),
            (
                "image = 'i'\nresources.gpu = 1\njob.requires.gpu = 2",
                "leave it out",
            ),
        ] {
            let error = checked(fields).unwrap_err();
            assert!(error.contains(remedy), "{fields}: {error}");
        }
    }

    #[test]
    fn the_image_at_the_top_is_that_of_each_command_without_one() {
        let yaml = "image: top\nstages: [{name: a, shell: x}, {name: b, command: [x], image: own}, {name: c, http: u}]";
        let stages = PipelineSpec::from_yaml(yaml).unwrap().stages;
        let images = Vec::from_iter(stages.iter().map(|it| it.image.as_deref()));
        assert_eq!(images, [Some("top"), Some("own"), None]);
    }
}
