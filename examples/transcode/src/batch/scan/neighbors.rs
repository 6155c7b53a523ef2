//! Lists the directories of the films that are arguments themselves, because their sidecars are there.

use super::{Found, Other, other_kind};
use crate::batch::file::{File, shown};
use anyhow::Context as _;
use futures::TryStreamExt as _;
use quorate_work_queue::files::{BlobEntry, Blobs};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

impl Found {
    /// Fails if a directory cannot be listed, because its sidecars would seem to be removed.
    pub(in crate::batch) async fn add_neighbors(&mut self) -> anyhow::Result<()> {
        let mut directories: BTreeMap<PathBuf, File> = BTreeMap::new();
        for source in &self.sources {
            if source.problem.is_none() && self.arguments.contains_key(&source.file.location()) {
                let film = self.as_named(source);
                let dir = film.parent().unwrap_or(&film).to_owned();
                directories.insert(dir, source.file.clone());
            }
        }
        for (dir, film) in directories {
            let files = match film {
                File::Local(_) => on_disk(&dir),
                File::Object(folder, _) => in_bucket(&folder).await,
            };
            let failed = || format!("--sidecars cannot list {}", shown(&dir));
            for file in files.with_context(failed)? {
                self.add_neighbor(file);
            }
        }
        Ok(())
    }

    fn add_neighbor(&mut self, file: File) {
        let path = file.location();
        if other_kind(&file, &path).is_none() {
            self.neighbors.insert(path);
            return;
        }
        self.others.entry(path).or_insert(Other {
            file,
            kind: None,
            is_excluded: false,
        });
    }
}

fn on_disk(dir: &Path) -> anyhow::Result<Vec<File>> {
    let mut files = Vec::new();
    for entry in dir.read_dir()? {
        let path = entry?.path();
        if !path.is_dir() {
            files.push(File::Local(path));
        }
    }
    Ok(files)
}

async fn in_bucket(folder: &Blobs) -> anyhow::Result<Vec<File>> {
    let is_inside = |entry: &BlobEntry| std::future::ready(!entry.name.contains('/'));
    let entries = folder.list("").try_filter(is_inside);
    let files = entries.map_ok(|entry| File::Object(folder.clone(), entry));
    Ok(files.try_collect().await?)
}
