//! Generates the messages of the crate `raft` without protoc.
//!
//! The build script of `raft-proto` 0.7 calls `protobuf-build`. The crate of that name on crates.io runs protoc, accepts
//! only its version 3, and bundles none for Apple silicon or musl. `[patch.crates-io]` replaces it with this crate, which
//! feeds the same generator from a parser in Rust. It has only the methods that this one build script calls.
//!
//! The generated types behave differently in one case: their parser keeps an unknown value of an enum as an unknown field,
//! where the original returns an error. Quorate parses no such message from the network or the disk.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// The inputs of the generator.
#[derive(Debug, Default)]
pub struct Builder {
    source_dir: PathBuf,
    import_dirs: Vec<PathBuf>,
}

impl Builder {
    /// Creates a builder without inputs.
    pub fn new() -> Self {
        Self::default()
    }

    /// Selects the `.proto` files that are directly in `dir`.
    pub fn search_dir_for_protos(&mut self, dir: &str) -> &mut Self {
        self.source_dir = dir.into();
        self
    }

    /// Sets the directories in which imports are resolved. One of them must contain the selected files.
    pub fn includes(&mut self, dirs: &[String]) -> &mut Self {
        self.import_dirs = dirs.iter().map(PathBuf::from).collect();
        self
    }

    /// Does nothing, because the parser has Google's definitions and `rustproto.proto` built in.
    pub fn include_google_protos(&mut self) -> &mut Self {
        self
    }

    /// Writes a module for each selected file into `$OUT_DIR/protos`, and a `mod.rs` that declares them.
    ///
    /// # Panics
    ///
    /// Panics outside a build script, and if a file cannot be read, parsed or written. This fails the build.
    pub fn generate(&self) {
        let out_dir = env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR for build scripts");
        if let Err(error) = self.write_modules(&Path::new(&out_dir).join("protos")) {
            panic!(
                "cannot generate code from {}: {error}",
                self.source_dir.display()
            );
        }
    }

    fn write_modules(&self, out_dir: &Path) -> io::Result<()> {
        let mut sources = Vec::new();
        for entry in fs::read_dir(&self.source_dir)? {
            let path = entry?.path();
            if path
                .extension()
                .is_some_and(|extension| extension == "proto")
            {
                sources.push(path);
            }
        }
        // The order of a directory differs between file systems, and builds must be reproducible.
        sources.sort();

        fs::create_dir_all(out_dir)?;
        protobuf_codegen_pure::Codegen::new()
            .inputs(&sources)
            .includes(&self.import_dirs)
            .out_dir(out_dir)
            .customize(protobuf_codegen_pure::Customize {
                gen_mod_rs: Some(true),
                ..Default::default()
            })
            .run()
    }
}
