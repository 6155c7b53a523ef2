//! The directory or bucket with the results of a batch and their records.
//!
//! A delivery first stores a record that names the new files and the former ones, then moves the files, and then stores the final
//! record. After a crash at any point, the next command therefore recognizes each file that was written.

use super::file::{self, File, short_hash, shown};
use super::record::{self, Files, Record};
use super::{local, scan};
use crate::destination::{failure_path, in_rounds, media_type};
use crate::film::settings::{Package, Settings};
use crate::job::blocking;
use crate::run::default_output;
use anyhow::{Context as _, bail, ensure};
use futures::TryStreamExt as _;
use quorate_work_queue::files::{Blob, BlobError, Blobs};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The directory of the records in the output.
pub(super) const RECORDS: &str = ".transcode";
/// The limit on a record, which is enough for a million segments.
const RECORD_BYTES_MAX: u64 = 256 << 20;

pub(super) struct Output {
    /// The absolute path without links, or the URL.
    root: PathBuf,
    /// The same place as the user has named it.
    named: PathBuf,
    bucket: Option<Blobs>,
    settings: Settings,
    /// The directory for films that are being checked, and its lock.
    staging: Option<(PathBuf, fs::File)>,
}

/// The place of one result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Slot {
    /// Its path below the output.
    pub(super) name: PathBuf,
    /// That of its record.
    pub(super) record: String,
}

impl Slot {
    fn new(name: PathBuf) -> Self {
        let record = record_name(&name, "");
        Self { name, record }
    }
}

fn record_name(result: &Path, suffix: &str) -> String {
    let hash = short_hash(result.as_os_str().as_encoded_bytes());
    format!("{RECORDS}/{hash}{suffix}.json")
}

/// The places of a film's result in one form.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) package: Package,
    pub(super) good: Slot,
    /// For a result that has failed a check, and for the record of any failure.
    pub(super) failed: Slot,
}

impl Output {
    /// Writes nothing.
    pub(super) fn open(path: &Path, settings: &Settings) -> anyhow::Result<Self> {
        let url = file::bucket_url(path);
        ensure!(
            url.is_some() || !path.to_string_lossy().contains("://"),
            "--output takes a directory, or a URL that begins with s3://, gs:// or az://"
        );
        Ok(Self {
            root: file::resolve(path)?,
            named: file::as_named(path)?,
            bucket: url.map(Blobs::open).transpose()?,
            settings: settings.clone(),
            staging: None,
        })
    }

    /// Creates the output, excludes other commands from it, and removes the temporary files of a killed one.
    pub(super) async fn claim(&mut self) -> anyhow::Result<()> {
        let staging = match &self.bucket {
            Some(bucket) => {
                bucket.check_writable().await?;
                local::directory(&self.root)?.with_extension("staging")
            }
            None => self.root.join(RECORDS).join("staging"),
        };
        let failed = || format!("cannot write to {}", shown(&staging));
        fs::create_dir_all(&staging).with_context(failed)?;
        let lock = fs::File::create(staging.with_extension("lock")).with_context(failed)?;
        // Some network file systems have no locks.
        if flock(&lock, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
            bail!(
                "{} is in use by another `transcode run`; wait until it ends, or stop it",
                shown(&self.root)
            );
        }
        fs::remove_dir_all(&staging).with_context(failed)?;
        fs::create_dir(&staging).with_context(failed)?;
        self.staging = Some((staging, lock));
        Ok(())
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the path of a result as the user would write it.
    pub(super) fn as_named(&self, slot: &Slot) -> PathBuf {
        self.named.join(&slot.name)
    }

    /// Whether an existing output takes names that differ in case for one name, as macOS and FAT do.
    pub(super) fn ignores_case(&self) -> bool {
        self.bucket.is_none() && self.root.join(RECORDS.to_uppercase()).exists()
    }

    /// Creates a temporary directory from which files can be moved to a claimed output.
    pub(super) fn scratch(&self) -> anyhow::Result<tempfile::TempDir> {
        let (dir, _) = self.staging.as_ref().context("a dry run writes nothing")?;
        tempfile::tempdir_in(dir).with_context(|| format!("cannot write to {}", shown(dir)))
    }

    /// Returns the place of the result with this stem, and then that in Matroska if the film decides the name of a file.
    pub(super) fn places(&self, stem: &Path) -> Vec<Place> {
        let place = |package| {
            let settings = self.settings.with_package(package);
            let name = default_output(stem, &settings);
            Place {
                package,
                failed: Slot {
                    name: failure_path(&name, &settings),
                    record: record_name(&name, ".failed"),
                },
                good: Slot::new(name),
            }
        };
        let has_choice = self.settings.package.is_none() && !self.settings.is_directory();
        let packages = [self.settings.package()].into_iter();
        packages
            .chain(has_choice.then_some(Package::Mkv))
            .map(place)
            .collect()
    }

    /// Returns the places of a file in MP4 and in Matroska, or only that of a directory.
    pub(super) fn in_each_container(&self, slot: &Slot) -> Vec<Slot> {
        if self.settings.is_directory() {
            return vec![slot.clone()];
        }
        let in_container =
            |package: Package| Slot::new(slot.name.with_extension(package.extension()));
        [Package::Mp4, Package::Mkv].map(in_container).into()
    }

    /// Returns the place for a copy of the file `source`, which keeps its extension. It can be one of the [`Self::places`].
    pub(super) fn file_copy(&self, stem: &Path, source: &Path) -> Option<Slot> {
        let mut name = stem.as_os_str().to_owned();
        if scan::extension(source).is_some() {
            let extension = source.extension()?;
            name.push(".");
            name.push(
                Package::of_extension(extension)
                    .map_or(extension, |form| form.extension().as_ref()),
            );
        }
        (!self.settings.is_directory()).then(|| Slot::new(name.into()))
    }

    /// Returns each place at which the film `source` can have a good result with this stem.
    pub(super) fn good_slots(&self, stem: &Path, source: &Path) -> Vec<Slot> {
        let mut slots: Vec<Slot> = self
            .places(stem)
            .into_iter()
            .map(|place| place.good)
            .collect();
        let copy = self.file_copy(stem, source);
        slots.extend(copy.filter(|copy| !slots.contains(copy)));
        slots
    }

    /// Returns the names of the records of all good results.
    pub(super) async fn records(&self) -> anyhow::Result<BTreeSet<String>> {
        let names = self.files_in(RECORDS.as_ref()).await?.into_keys();
        let names = names.filter(|name| name.split_once('.').is_some_and(|(_, end)| end == "json"));
        Ok(names.map(|name| format!("{RECORDS}/{name}")).collect())
    }

    /// Returns the existing directory in which the delivery of a result will create something.
    pub(super) fn nearest_directory(&self, slot: &Slot) -> Option<PathBuf> {
        let path = self.bucket.is_none().then(|| self.root.join(&slot.name))?;
        path.ancestors().find(|it| it.is_dir()).map(Into::into)
    }

    /// Returns the files at the place of a result.
    pub(super) async fn existing(&self, name: &Path) -> anyhow::Result<Files<File>> {
        if self.settings.is_directory() {
            return self.files_in(name).await;
        }
        let file = self.file(name).await?;
        Ok(file.map(|file| (String::new(), file)).into_iter().collect())
    }

    pub(super) async fn files_in(&self, name: &Path) -> anyhow::Result<Files<File>> {
        let Some(bucket) = &self.bucket else {
            return list(&self.root.join(name));
        };
        let folder = key(name)?;
        let entries = bucket.list(folder).map_ok(|entry| {
            (
                entry.name[folder.len() + 1..].to_owned(),
                File::Object(bucket.clone(), entry),
            )
        });
        Ok(entries.try_collect().await?)
    }

    pub(super) async fn file(&self, name: &Path) -> anyhow::Result<Option<File>> {
        let path = self.root.join(name);
        Ok(match &self.bucket {
            Some(bucket) => {
                (bucket.entry(key(name)?).await?).map(|it| File::Object(bucket.clone(), it))
            }
            None => if_found(path.symlink_metadata(), &path)?.map(|_| File::Local(path)),
        })
    }

    pub(super) async fn load(&self, slot: &Slot) -> anyhow::Result<Option<Record>> {
        self.load_record(&slot.record).await
    }

    /// A damaged record counts as missing, so its files are not replaced.
    pub(super) async fn load_record(&self, name: &str) -> anyhow::Result<Option<Record>> {
        let path = self.root.join(name);
        let blob = Blob {
            uri: name.into(),
            sha256: "".into(),
            size: 0,
        };
        let json = match &self.bucket {
            Some(bucket) => match bucket.get(&blob, RECORD_BYTES_MAX).await {
                Err(BlobError::Missing { .. }) => None,
                json => Some(json?.into()),
            },
            None => if_found(fs::read(&path), &path)?,
        };
        Ok(json.and_then(|json| Record::parse(&json)))
    }

    pub(super) async fn store(&self, slot: &Slot, record: &Record) -> anyhow::Result<()> {
        let dir = self.scratch()?;
        let file = dir.path().join("record.json");
        fs::write(&file, serde_json::to_vec(record)?)
            .with_context(|| format!("cannot write {}", shown(&file)))?;
        self.put(file, slot.record.as_str().into()).await
    }

    /// Replaces a result with the files in `dir`, unless that would replace a file that is not its own.
    pub(super) async fn deliver(
        &self,
        slot: &Slot,
        mut record: Record,
        dir: &Path,
    ) -> anyhow::Result<()> {
        let is_directory = self.settings.is_directory();
        for (name, file) in list(dir)? {
            let name = if is_directory { name } else { String::new() };
            record.files.insert(name, file.content().await?);
        }
        let (mut former, existing) = (self.load(slot).await?, self.existing(&slot.name).await?);
        if let Some(former) = &mut former {
            (record.generation, record.former) = (former.generation, former.own(&existing).await?);
        }
        record::check_replaceable(former.as_ref(), &record.former, &existing, |it| {
            record.files.contains_key(it)
        })?;
        self.store(slot, &record).await?;
        in_rounds(dir, |file| {
            match file.file_name().filter(|_| is_directory) {
                Some(name) => self.put(file.clone(), slot.name.join(name)),
                None => self.put(file, slot.name.clone()),
            }
        })
        .await?;
        for (name, file) in self.existing(&slot.name).await? {
            match record.files.get_mut(&name) {
                Some(content) => content.version = file.version(),
                None if record.former.contains_key(&name) => file.remove().await?,
                None => {}
            }
        }
        (record.generation, record.former) = (rand::random(), Files::new());
        self.store(slot, &record).await
    }

    /// Gives a whole result a free name, and stores this record for it. After a crash, each file has a record that names it.
    pub(super) async fn rename(
        &self,
        from: &Slot,
        to: &Slot,
        record: &Record,
    ) -> anyhow::Result<()> {
        self.store(to, record).await?;
        let scratch = self.scratch()?;
        for (name, file) in self.existing(&from.name).await? {
            if !record.files.contains_key(&name) {
                continue;
            }
            let target: PathBuf = to.name.iter().chain(Path::new(&name)).collect();
            let path = match &file {
                File::Local(path) => path.clone(),
                File::Object(..) => {
                    let copy = scratch.path().join(target.file_name().unwrap_or_default());
                    file.copy_to(&copy).await?;
                    copy
                }
            };
            self.put(path, target).await?;
        }
        self.remove(from).await?;
        for dir in from
            .name
            .ancestors()
            .skip(1)
            .filter(|dir| *dir != Path::new(""))
        {
            let _unless_used = fs::remove_dir(self.root.join(dir));
        }
        Ok(())
    }

    /// Removes a result and its record, if there is one.
    pub(super) async fn remove(&self, slot: &Slot) -> anyhow::Result<()> {
        let Some(mut record) = self.load(slot).await? else {
            return Ok(());
        };
        let mut files = self.existing(&slot.name).await?;
        let own = record.own(&files).await?;
        files.retain(|name, _| own.contains_key(name));
        for file in files
            .into_values()
            .chain(self.file(slot.record.as_ref()).await?)
        {
            file.remove().await?;
        }
        let _unless_used = fs::remove_dir(self.root.join(&slot.name));
        Ok(())
    }

    pub(super) async fn put(&self, file: PathBuf, name: PathBuf) -> anyhow::Result<()> {
        if let Some(bucket) = &self.bucket {
            bucket
                .store_with_type(&file, key(&name)?, media_type(&file))
                .await?;
            return Ok(());
        }
        let to = self.root.join(name);
        blocking(move || {
            move_durably(&file, &to).with_context(|| format!("cannot write {}", shown(&to)))
        })
        .await
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        if let Some((staging, _)) = &self.staging {
            let _best_effort = fs::remove_dir_all(staging);
        }
    }
}

fn key(name: &Path) -> anyhow::Result<&str> {
    name.to_str()
        .context("a bucket takes only names in UTF-8; rename the film")
}

fn list(dir: &Path) -> anyhow::Result<Files<File>> {
    let entries = if_found(dir.read_dir(), dir)?.into_iter().flatten();
    let named = |it: fs::DirEntry| {
        (
            it.file_name().to_string_lossy().into(),
            File::Local(it.path()),
        )
    };
    entries.map(|entry| Ok(named(entry?))).collect()
}

fn if_found<T>(read: io::Result<T>, path: &Path) -> anyhow::Result<Option<T>> {
    match read {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read
            .map(Some)
            .with_context(|| format!("cannot use {}", shown(path))),
    }
}

/// The file is synced, because its other copies are freed next.
fn move_durably(file: &Path, to: &Path) -> io::Result<()> {
    let dir = to.with_file_name("");
    fs::create_dir_all(&dir)?;
    fs::File::open(file)?.sync_all()?;
    match fs::rename(file, to) {
        Err(error) if error.kind() == ErrorKind::CrossesDevices => {
            let copy = tempfile::NamedTempFile::new_in(&dir)?;
            fs::copy(file, &copy)?;
            let _best_effort = copy.as_file().set_modified(file.metadata()?.modified()?);
            copy.as_file().sync_all()?;
            copy.persist(to)?;
        }
        moved => moved?,
    }
    // Some network file systems cannot sync a directory.
    let _best_effort = fs::File::open(dir).and_then(|it| it.sync_all());
    Ok(())
}
