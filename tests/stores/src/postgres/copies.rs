//! Copies of a server: dumps, backups that are put back, and standbys. Each method panics if it fails.

use super::Postgres;
use crate::Server as _;
use std::fs;

impl Postgres {
    /// Returns the options with which a program connects as the superuser.
    fn login(&self) -> String {
        format!("-h {} -p {} -U postgres", self.dir().display(), self.port)
    }

    /// Returns the definitions and the rows of the database `app`.
    pub async fn dump(&self) -> String {
        self.dump_with("--format=plain").await
    }

    /// Like [`Postgres::dump`], with options of `pg_dump`.
    pub async fn dump_with(&self, options: &str) -> String {
        let dump = self
            .run("pg_dump", &format!("{} {options} app", self.login()))
            .await;
        let dump = dump.expect("the server runs");
        // The commands for psql contain a random key.
        Vec::from_iter(dump.lines().filter(|line| !line.starts_with('\\'))).join("\n")
    }

    /// Replaces the files of this stopped server with those of a running one.
    async fn copy_from(&self, source: &Self, options: &str) {
        // A new server has no files yet.
        let _ = fs::remove_dir_all(self.dir().join("data"));
        let arguments = format!(
            "{} -D data -N -c fast --no-manifest {options}",
            source.login()
        );
        let copied = self.run("pg_basebackup", arguments.trim_end()).await;
        copied.expect("the source runs");
        self.configure();
    }

    /// Returns a stopped server with the present data of this one.
    pub async fn copy(&self) -> Self {
        let copy = Self::empty(self.programs.clone()).expect("a port is free");
        copy.copy_from(self, "").await;
        copy
    }

    /// Restarts the server with the data of a [`Postgres::copy`], so that it loses all later commits.
    pub async fn put_back(&mut self, copy: Self) {
        self.kill().await;
        let data = self.dir().join("data");
        fs::remove_dir_all(&data)
            .and_then(|()| fs::rename(copy.dir().join("data"), &data))
            .expect("the directories are writable");
        self.configure();
        self.start().await;
    }

    /// Starts a standby. From then on, this server and its successors acknowledge a synchronous commit only when a standby has it.
    pub async fn synchronous_standby(&self) -> Self {
        // A standby must find the log that it has missed during a restart.
        let settings = "synchronous_standby_names = '*'\nwal_keep_size = 256MB\nwal_retrieve_retry_interval = 200ms\n";
        self.write("data/postgresql.auto.conf", settings);
        self.sql("SELECT pg_reload_conf()").await;
        let mut standby = Self::empty(self.programs.clone()).expect("a port is free");
        standby.follow(self).await;
        standby
    }

    /// Discards the data of this server, and starts it as a standby of another one.
    pub async fn follow(&mut self, primary: &Self) {
        self.kill().await;
        self.copy_from(primary, "--write-recovery-conf").await;
        self.start().await;
    }

    /// Makes this standby a primary.
    pub async fn promote(&self) {
        assert_eq!(self.sql("SELECT pg_promote(true, 120)").await, "t");
    }
}
