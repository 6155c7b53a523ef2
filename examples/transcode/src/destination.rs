//! The place that the user names for the film: a file, a directory, or a name in a bucket.

use crate::film::segments::{MANIFEST, MASTER};
use crate::film::settings::{Package, Settings};
use crate::job::watch::TRANSFERS_MAX;
use anyhow::{Context as _, bail};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_work_queue::files::Blobs;
use std::ffi::OsStr;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// A film is rarely smaller than this fraction of its source. Less free space is rejected at the start.
const SIZE_FRACTION: u64 = 100;
/// The extensions of a report.
const HTML: &[&str] = &["html", "htm"];

/// A place to which the film can be written.
#[derive(Clone, Debug)]
pub struct Destination {
    /// The absolute path without symbolic links, or the URL.
    path: PathBuf,
    is_directory: bool,
    /// The folder of a bucket that receives the files.
    bucket: Option<Blobs>,
}

impl Destination {
    /// Checks that the result of these settings can be written to `output`, and that this does not replace its source.
    pub async fn open(source: &Path, output: &Path, settings: &Settings) -> anyhow::Result<Self> {
        let is_directory = settings.is_directory();
        let extensions: &[&str] = match settings.package() {
            Package::Mkv => &["mkv"],
            _ => &["mp4", "m4v"],
        };
        let mut place = Self {
            path: output.to_owned(),
            is_directory,
            bucket: None,
        };
        if is_directory && has_extension(output, &["mp4", "m4v", "mkv", "m3u8", "mpd"]) {
            bail!(
                "the result will be several files; name a directory: --output {}",
                output.with_extension("").display()
            );
        }
        if let Some(url) = output.to_str()
            && quorate_core::buckets::is_url(url)
        {
            let is_folder = url.ends_with('/') || url.matches('/').count() < 3;
            if !is_directory && (is_folder || !has_extension(output, extensions)) {
                bail!(
                    "the result will be one file; end --output with /NAME.{}",
                    extensions[0]
                );
            }
            let bucket = Blobs::open(&place.directory().to_string_lossy())?;
            bucket.check_writable().await?;
            place.bucket = Some(bucket);
            return Ok(place);
        }
        place.path = target(&std::path::absolute(output)?);
        if !is_directory {
            check(
                source,
                &std::path::absolute(output)?,
                extensions,
                "--output",
            )?;
        } else if source.parent() == Some(&place.path) {
            bail!(
                "{} contains the source film; name another directory with --output",
                output.display()
            );
        } else if place.path.exists() && !place.path.is_dir() {
            bail!(
                "the result will be several files, but {} is not a directory",
                output.display()
            );
        } else {
            check_directory(source, place.staging_parent())?;
        }
        Ok(place)
    }

    /// Returns the place for a result that failed a check: `NAME.failed.mp4` next to a file, or `failed` in a directory.
    pub async fn for_failure(&self, source: &Path, settings: &Settings) -> anyhow::Result<Self> {
        let path = failure_path(&self.path, settings);
        if self.bucket.is_none() {
            fs::create_dir_all(self.directory())?;
        }
        let place = Self::open(source, &path, settings).await;
        place.context("a check failed, and the result cannot be kept")
    }

    /// Returns the path or the URL.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path or the URL that a player opens.
    pub fn entry(&self, package: Package) -> PathBuf {
        match package {
            Package::Hls => self.path.join(MASTER),
            Package::Dash => self.path.join(MANIFEST),
            _ => self.path.clone(),
        }
    }

    /// Checks that a report can be written to `file` after the film, and returns its absolute path.
    pub fn check_report(&self, source: &Path, file: &Path) -> anyhow::Result<PathBuf> {
        let file = std::path::absolute(file)?;
        // The directory of the film may not exist yet.
        let is_created =
            self.is_directory && file.parent() == Some(&self.path) && !self.path.exists();
        if !is_created || !has_extension(&file, HTML) {
            check_report(source, &file)?;
        }
        Ok(file)
    }

    /// Creates a temporary directory from which files can be moved to this place.
    pub fn staging(&self) -> anyhow::Result<tempfile::TempDir> {
        let dir = match self.bucket {
            Some(_) => &std::env::temp_dir(),
            None => self.staging_parent(),
        };
        tempfile::tempdir_in(dir).with_context(|| format!("cannot write to {}", dir.display()))
    }

    /// Moves the files in `staging` here, and returns their size. A file is replaced only by a complete one, and a
    /// playlist appears after the files that it names.
    pub async fn publish(&self, staging: &Path) -> anyhow::Result<u64> {
        let moved = in_rounds(staging, |file| self.put(file)).await;
        moved.with_context(|| format!("cannot write {}", self.path.display()))
    }

    async fn put(&self, file: PathBuf) -> anyhow::Result<()> {
        let named = if self.is_directory { &file } else { &self.path };
        let name = named.file_name().unwrap_or_default();
        if let Some(bucket) = &self.bucket {
            let name = name.to_string_lossy();
            bucket
                .store_with_type(&file, &name, media_type(&file))
                .await?;
            return Ok(());
        }
        fs::create_dir_all(self.directory())?;
        Ok(fs::rename(&file, self.directory().join(name))?)
    }

    /// The directory that receives the files.
    fn directory(&self) -> &Path {
        match self.is_directory {
            true => &self.path,
            false => parent(&self.path),
        }
    }

    fn staging_parent(&self) -> &Path {
        match self.directory() {
            dir if dir.exists() => dir,
            dir => parent(dir),
        }
    }
}

/// Returns the place for a result at `path` that has failed a check.
pub(crate) fn failure_path(path: &Path, settings: &Settings) -> PathBuf {
    match settings.is_directory() {
        true => path.join("failed"),
        false => path.with_extension(format!("failed.{}", settings.package().extension())),
    }
}

/// Passes the files in `staging` to `put`, each playlist after the files that it names. Returns their size.
pub(crate) async fn in_rounds<F: Future<Output = anyhow::Result<()>>>(
    staging: &Path,
    put: impl Fn(PathBuf) -> F,
) -> anyhow::Result<u64> {
    let mut bytes = 0;
    let mut rounds: [Vec<PathBuf>; 3] = Default::default();
    for entry in staging.read_dir()? {
        let file = entry?.path();
        bytes += file.metadata()?.len();
        let is_entry = file.ends_with(MASTER) || file.ends_with(MANIFEST);
        let round = if is_entry {
            2
        } else {
            usize::from(has_extension(&file, &["m3u8"]))
        };
        rounds[round].push(file);
    }
    for files in rounds {
        let moves = stream::iter(files)
            .map(&put)
            .buffer_unordered(TRANSFERS_MAX);
        moves.try_collect::<()>().await?;
    }
    Ok(bytes)
}

/// Like [`check`], for a report.
pub(crate) fn check_report(source: &Path, file: &Path) -> anyhow::Result<()> {
    if !has_extension(file, HTML) {
        bail!("the report is an HTML file; end --report with .html");
    }
    check(source, file, HTML, "--report")
}

/// Checks that a file with one of these extensions can be written to `output`, and that this does not replace the source.
/// Both paths are absolute. Errors name `option`, an option or a command, as the way to choose another file.
pub fn check(
    source: &Path,
    output: &Path,
    extensions: &[&str],
    option: &str,
) -> anyhow::Result<()> {
    let shown = output.display();
    let source_data = fs::metadata(source).ok();
    let output_data = match fs::metadata(output) {
        Ok(data) => Some(data),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => return Err(error).with_context(|| format!("cannot write {shown}")),
    };
    let file = |data: &fs::Metadata| (data.dev(), data.ino());
    let same_file =
        source_data.is_some() && source_data.as_ref().map(file) == output_data.as_ref().map(file);
    if source == output || same_file {
        bail!("{shown} is the source film; name another file with {option}");
    }
    match output_data {
        Some(data) if data.is_dir() => bail!(
            "{shown} is a directory; name a file in it: {option} {}",
            output.join("film").with_extension(extensions[0]).display()
        ),
        Some(data) if !data.is_file() => {
            bail!("{shown} is not a regular file; name another one with {option}")
        }
        Some(data) if data.permissions().readonly() => {
            bail!("{shown} is write-protected; name another file with {option}")
        }
        _ => {}
    }
    if output.extension().is_some() && !has_extension(output, extensions) {
        bail!(
            "the result will be an {} file; name it accordingly: {option} {}",
            extensions[0].to_uppercase(),
            output.with_extension(extensions[0]).display()
        );
    }
    check_directory(source, parent(&target(output)))
}

pub(crate) fn check_directory(source: &Path, dir: &Path) -> anyhow::Result<()> {
    if !dir.is_dir() {
        bail!(
            "the directory {} does not exist; create it first",
            dir.display()
        );
    }
    tempfile::tempdir_in(dir).with_context(|| format!("cannot write to {}", dir.display()))?;
    let disk =
        rustix::fs::statvfs(dir).with_context(|| format!("cannot examine {}", dir.display()))?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let needed = fs::metadata(source).map_or(0, |data| data.len() / SIZE_FRACTION);
    // Some file systems do not report their size.
    if disk.f_blocks > 0 && free <= needed {
        bail!(
            "{} has {free} bytes of free space, which is not enough for the film",
            dir.display()
        );
    }
    Ok(())
}

/// Returns the media type of a file that the join wrote.
pub(crate) fn media_type(file: &Path) -> &'static str {
    match file.extension().and_then(OsStr::to_str) {
        Some("mp4" | "m4s") => "video/mp4",
        Some("mkv") => "video/matroska",
        Some("m3u8") => "application/vnd.apple.mpegurl",
        Some("mpd") => "application/dash+xml",
        Some("vtt") => "text/vtt",
        Some("json") => "application/json",
        Some("jpg") => "image/jpeg",
        Some("png") => "image/png",
        _ => "application/octet-stream",
    }
}

pub(crate) fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    let is_known = |it: &OsStr| {
        extensions
            .iter()
            .any(|known| it.eq_ignore_ascii_case(known))
    };
    path.extension().is_some_and(is_known)
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("/"))
}

/// Follows symbolic links, because a rename replaces the link and not its target.
fn target(output: &Path) -> PathBuf {
    output.canonicalize().unwrap_or_else(|_| output.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    #[test]
    fn an_output_that_is_the_source_or_cannot_be_written_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let source = path("film.mp4");
        fs::write(&source, "film").unwrap();
        fs::hard_link(&source, path("hard.mp4")).unwrap();
        symlink(&source, path("soft.mp4")).unwrap();
        symlink(dir.path(), path("dir")).unwrap();
        fs::create_dir(path("folder.mp4")).unwrap();
        fs::write(path("protected.mp4"), "film").unwrap();
        fs::set_permissions(path("protected.mp4"), fs::Permissions::from_mode(0o444)).unwrap();
        let long = format!("{}.mp4", "x".repeat(300));
        for (output, reason) in [
            ("film.mp4", "is the source film"),
            ("hard.mp4", "is the source film"),
            ("soft.mp4", "is the source film"),
            ("dir/film.mp4", "is the source film"),
            ("folder.mp4", "is a directory"),
            ("protected.mp4", "is write-protected"),
            ("film.mkv", "film.mp4"),
            ("none/new.mp4", "does not exist"),
            ("film.mp4/new.mp4", "cannot write"),
            ("/proc/new.mp4", "cannot write to /proc"),
            ("/dev/null", "is not a regular file"),
            (&long, "cannot write"),
        ] {
            let error = check(&source, &path(output), &["mp4", "m4v"], "--to").expect_err(output);
            let error = format!("{error:#}");
            assert!(
                error.contains(reason) && !error.contains("--output"),
                "{output}: {error}"
            );
        }
        fs::write(path("old.M4V"), "old").unwrap();
        for output in ["new.mp4", "old.M4V", "dir/new", "100% d.mp4"] {
            check(&source, &path(output), &["mp4", "m4v"], "--to").expect(output);
        }
        assert_eq!(fs::read(&source).unwrap(), b"film");
    }

    #[tokio::test]
    async fn the_output_must_fit_the_package() {
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().canonicalize().unwrap().join("720p.mp4");
        fs::write(dir.path().join("file"), "").unwrap();
        let mut settings = Settings::default();
        for (package, output, reason) in [
            (
                Package::Hls,
                dir.path().join("film.mp4"),
                "name a directory",
            ),
            (Package::Hls, dir.path().join("file"), "is not a directory"),
            (Package::Hls, dir.path().join("a/b"), "does not exist"),
            (Package::Hls, dir.path().to_owned(), "contains the source"),
            (Package::Mkv, dir.path().join("film.mp4"), "an MKV file"),
            (Package::Mp4, "s3://bucket.mp4".into(), "/NAME.mp4"),
        ] {
            settings.package = Some(package);
            let error = Destination::open(&source, &output, &settings)
                .await
                .unwrap_err();
            assert!(error.to_string().contains(reason), "{output:?}: {error}");
        }
    }

    #[test]
    fn the_errors_of_a_report_name_its_option() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::create_dir(path("folder.html")).unwrap();
        let place = Destination {
            path: path("film.mp4"),
            is_directory: false,
            bucket: None,
        };
        for name in ["report.txt", "folder.html", "source.html"] {
            let checked = place.check_report(&path("source.html"), &path(name));
            let error = checked.expect_err(name).to_string();
            assert!(error.contains("--report"), "{name}: {error}");
        }
    }

    #[tokio::test]
    async fn a_symbolic_link_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::create_dir(path("disk")).unwrap();
        fs::write(path("disk/film.mp4"), "old").unwrap();
        symlink("disk/film.mp4", path("link.mp4")).unwrap();
        let settings = Settings::default();
        let link = Destination::open(&path("source"), &path("link.mp4"), &settings).await;
        let (link, staging) = link.map(|it| (it.clone(), it.staging().unwrap())).unwrap();
        fs::write(staging.path().join("720p.mp4"), "new").unwrap();
        assert_eq!(link.publish(staging.path()).await.unwrap(), 3);
        assert_eq!(fs::read(path("disk/film.mp4")).unwrap(), b"new");
        assert!(path("link.mp4").is_symlink());
    }
}
