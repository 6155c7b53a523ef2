//! The file in which `quorate dev --data-dir` keeps the fan-outs that clients have defined with `PUT`.
//!
//! It has the JSON form of `QUORATE_FANOUTS_FILE`, so a server can load it from there. Only `PUT` and `DELETE` change it. A
//! definition that the root does not accept at its start therefore stays in the file, and can be used again after the next one.

use crate::definition::{FanoutSpec, without_position};
use crate::root::{Fanout, Origin, Root};
use quorate_core::draft::{self, Draft};
use quorate_core::error::{Code, Error, Kind};
use quorate_core::runtime::extract;
use quorate_core::types::Name;
use quorate_core::{files, lock, system};
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// The largest file of definitions in bytes.
pub(crate) const FANOUTS_FILE_BYTES_MAX: u64 = 16 << 20;

const FILE: &str = "fanouts.json";
/// The next content, until it replaces the file.
const NEXT_FILE: &str = "fanouts.json.next";

/// The definitions by name. They remain text, so that fields of a later version are not lost.
type Definitions = BTreeMap<Name, Box<RawValue>>;

/// The fan-outs in a data directory. All methods block the thread.
#[derive(Debug)]
pub(crate) struct StoredFanouts {
    dir: PathBuf,
    /// The content of the file. The lock is held during a change, so that the root and the file get all changes in the same order.
    definitions: Mutex<Definitions>,
}

impl StoredFanouts {
    /// Returns the path of the file in a data directory.
    pub(crate) fn path_in(dir: &Path) -> PathBuf {
        dir.join(FILE)
    }

    /// Reads the file, and defines its fan-outs in `root`. It logs those that the root does not accept, and writes nothing.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged. The next `PUT` would otherwise overwrite it.
    pub(crate) fn load(dir: &Path, root: &Root) -> Result<Self, String> {
        let path = Self::path_in(dir);
        let definitions = read(&path).map_err(|problem| {
            format!(
                "the stored fan-outs cannot be loaded: {problem}; correct that file, or move it away to start without them"
            )
        })?;
        for (name, json) in &definitions {
            if let Err(problem) = define(root, name, json) {
                tracing::warn!(fanout = %name, file = %path.display(), "a stored fan-out is not used, but stays in its file: {problem}");
            }
        }
        Ok(Self {
            dir: dir.to_owned(),
            definitions: Mutex::new(definitions),
        })
    }

    /// Defines a fan-out in `root`, and stores it durably.
    pub(super) fn put(
        &self,
        root: &Root,
        name: &Name,
        spec: FanoutSpec,
    ) -> Result<Arc<Fanout>, Error> {
        let json = to_raw_value(&spec).map_err(|error| Error::internal(error.to_string()))?;
        let mut definitions = lock(&self.definitions);
        let mut next = definitions.clone();
        next.insert(name.clone(), json);
        self.replace(&mut definitions, next, || root.put(name, spec, Origin::Api))
    }

    /// Deletes a fan-out from `root` and from the file. It also deletes a stored one that the root does not have.
    pub(super) fn delete(&self, root: &Root, name: &Name) -> Result<(), Error> {
        let mut definitions = lock(&self.definitions);
        let mut next = definitions.clone();
        if next.remove(name).is_none() {
            return root.delete(name, Origin::Api);
        }
        self.replace(&mut definitions, next, || {
            match root.delete(name, Origin::Api) {
                Err(error) if error.code == Code::NotFound => Ok(()),
                deleted => deleted,
            }
        })
    }

    /// Changes the root and replaces the file. The new file is written first, so that a full disk changes nothing, and it is
    /// renamed last, so that a rejected change is never stored.
    fn replace<T>(
        &self,
        definitions: &mut Definitions,
        next: Definitions,
        change_root: impl FnOnce() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let path = Self::path_in(&self.dir);
        let failed = |error: io::Error, consequence: &str| {
            Error::internal(format!(
                "cannot write {}: {error}; {consequence}, so repair the data directory and repeat the request",
                path.display()
            ))
        };

        let text = encode(&next)?;
        let draft = write_draft(&self.dir, &text)
            .map_err(|error| failed(error, "nothing has changed").outcome(Kind::Retryable))?;
        let changed = change_root()?;

        let not_durable = |error| failed(error, "a restart may undo this change");
        draft.rename(&path).map_err(not_durable)?;
        *definitions = next;
        system::sync_dir(&self.dir).map_err(not_durable)?;
        Ok(changed)
    }
}

fn read(path: &Path) -> Result<Definitions, String> {
    if path.try_exists().is_ok_and(|exists| !exists) {
        return Ok(Definitions::new());
    }
    let text = files::read(path, FANOUTS_FILE_BYTES_MAX)?;
    serde_json::from_str(&text).map_err(|error| format!("{}: {error}", path.display()))
}

/// Defines a stored fan-out, or returns the reason against it with its remedy.
fn define(root: &Root, name: &Name, json: &RawValue) -> Result<(), String> {
    if root.fanout(name).is_ok() {
        return Err("the file of --fanouts-file defines the same name".to_owned());
    }
    let spec = extract::json(json.get().as_bytes());
    let defined = spec.and_then(|spec| root.put(name, spec, Origin::Api));
    defined.map(drop).map_err(|error| {
        // The position in the error is not that in the file.
        let problem = without_position(&error.detail);
        format!("{problem}; PUT /v1/fanouts/{name} replaces it, and DELETE removes it")
    })
}

/// Returns the content of the file, with one line for each fan-out.
fn encode(definitions: &Definitions) -> Result<String, Error> {
    let text = serde_json::to_string_pretty(definitions);
    let text = text.map_err(|error| Error::internal(error.to_string()))? + "\n";
    if text.len() as u64 > FANOUTS_FILE_BYTES_MAX {
        return Err(Error::new(
            Code::OverQuota,
            format!(
                "the stored fan-outs would have more than {} MiB: delete some",
                FANOUTS_FILE_BYTES_MAX >> 20
            ),
        ));
    }
    Ok(text)
}

/// Writes and syncs a file in `dir` that only this user can read, because the headers in a definition can contain credentials.
fn write_draft(dir: &Path, text: &str) -> io::Result<Draft> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    // The directory may be new.
    system::sync_dir(&dir.join(".."))?;
    Draft::synced(&dir.join(NEXT_FILE), text.as_bytes(), draft::PRIVATE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::AdmissionCaps;
    use crate::server::fanouts_file::parse;
    use serde_json::json;
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    fn spec(route: &str) -> FanoutSpec {
        let shards = json!([{"id": "0", "replicas": ["http://127.0.0.1:1"]}]);
        let spec = json!({"shards": shards, "merge": "first", "routes": [{"path": route}]});
        serde_json::from_value(spec).unwrap()
    }

    /// Starts a root whose file of definitions has these fan-outs.
    fn start(dir: &Path, in_file: &[(&str, &str)]) -> (Arc<Root>, StoredFanouts) {
        let root = Root::new(AdmissionCaps::default());
        for (fanout, route) in in_file {
            root.put(&name(fanout), spec(route), Origin::File).unwrap();
        }
        let stored = StoredFanouts::load(dir, &root).unwrap();
        (root, stored)
    }

    fn routes(root: &Root) -> Vec<String> {
        let line =
            |fanout: &Arc<Fanout>| format!("{} {}", fanout.name(), fanout.spec().routes[0].path);
        root.fanouts().iter().map(line).collect()
    }

    #[tokio::test]
    async fn only_accepted_changes_are_stored_and_only_the_owner_can_read_them() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("scatter-gather");
        let (root, stored) = start(&dir, &[]);
        assert!(!dir.exists());
        for (fanout, route) in [("a", "/old"), ("a", "/a"), ("b", "/b")] {
            stored.put(&root, &name(fanout), spec(route)).unwrap();
        }
        fs::write(dir.join(NEXT_FILE), "left by a crash").unwrap();
        stored.delete(&root, &name("b")).unwrap();
        stored.put(&root, &name("c"), spec("/a")).unwrap_err();
        assert!(!dir.join(NEXT_FILE).exists());
        assert_eq!(routes(&start(&dir, &[]).0), ["a /a"]);

        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&dir), mode(&dir.join(FILE))), (0o700, 0o600));
    }

    #[tokio::test]
    async fn a_change_that_cannot_be_written_is_not_applied() {
        let dir = tempfile::tempdir().unwrap();
        let (root, stored) = start(dir.path(), &[]);
        stored.put(&root, &name("a"), spec("/a")).unwrap();
        fs::create_dir(dir.path().join(NEXT_FILE)).unwrap();
        let error = stored.put(&root, &name("a"), spec("/new")).unwrap_err();
        assert!(error.detail.contains("nothing has changed"), "{error}");
        stored.delete(&root, &name("a")).unwrap_err();
        assert_eq!(routes(&root), ["a /a"]);
    }

    #[tokio::test]
    async fn the_file_of_definitions_hides_stored_names_and_routes() {
        let dir = tempfile::tempdir().unwrap();
        let (root, stored) = start(dir.path(), &[]);
        stored.put(&root, &name("a"), spec("/a")).unwrap();
        stored.put(&root, &name("b"), spec("/b")).unwrap();

        let (root, stored) = start(dir.path(), &[("a", "/b")]);
        stored.put(&root, &name("c"), spec("/c")).unwrap();
        stored.put(&root, &name("a"), spec("/new")).unwrap_err();
        assert_eq!(routes(&root), ["a /b", "c /c"]);
        assert_eq!(routes(&start(dir.path(), &[]).0), ["a /a", "b /b", "c /c"]);
    }

    #[tokio::test]
    async fn an_invalid_definition_stays_until_it_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        let content = json!({"a": spec("/a"), "newer": {"unknown_field": 1}});
        fs::write(&path, content.to_string()).unwrap();
        let (root, stored) = start(dir.path(), &[]);
        stored.put(&root, &name("b"), spec("/b")).unwrap();
        assert_eq!(routes(&root), ["a /a", "b /b"]);
        assert!(fs::read_to_string(&path).unwrap().contains("unknown_field"));
        stored.delete(&root, &name("newer")).unwrap();
        assert!(!fs::read_to_string(&path).unwrap().contains("newer"));
    }

    /// The definitions for real services use most fields.
    #[tokio::test]
    async fn the_file_is_a_file_of_definitions_with_the_same_content() {
        for example in ["datasette", "meilisearch"] {
            let examples = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples");
            let text = fs::read_to_string(format!("{examples}/{example}/fanouts.json")).unwrap();
            let specs = parse(&text, false).unwrap();
            let dir = tempfile::tempdir().unwrap();
            let (root, stored) = start(dir.path(), &[]);
            for (name, spec) in &specs {
                stored.put(&root, name, spec.clone()).unwrap();
            }
            let text = fs::read_to_string(dir.path().join(FILE)).unwrap();
            assert_eq!(parse(&text, false).unwrap(), specs);
        }
    }
}
