//! Creates the objects of the schema, and upgrades those of version 0.1.1. In these scripts, `@` stands for the schema, and an
//! empty line ends a statement.

use super::calls::CREATE_APPEND;
use super::{DURABLE, PostgresLog, QUICK};
use crate::session::literal;
use quorate_core::Error;
use std::sync::atomic::Ordering::Relaxed;

/// The version in the table `format`. It changes when earlier programs can no longer use the objects.
pub(super) const VERSION: i32 = 1;

/// With `REPLICA IDENTITY FULL`, PostgreSQL 18 refuses changes to a published table that has a generated column. The upgrade adds no
/// object, because `pg_dump --clean` of the earlier tables could then not drop the schema.
pub(crate) const UPGRADE: &str = concat!(
    "ALTER TABLE @.inbox ALTER bytes DROP EXPRESSION IF EXISTS;\n\n",
    "ALTER TABLE @.inbox ALTER bytes SET DEFAULT 0;\n\n",
    "ALTER TABLE @.head ADD IF NOT EXISTS origin text;\n\n",
    include_str!("enqueue.sql")
);

const IS_UPGRADED: &str =
    "SELECT FROM pg_attribute WHERE attrelid = '@.head'::regclass AND attname = 'origin'";

/// Returns the script that fills an empty schema.
pub(crate) fn create() -> String {
    format!(
        "{}\n{CREATE_APPEND};\n\n{}\nREVOKE ALL ON FUNCTION @.enqueue FROM PUBLIC;\n",
        include_str!("schema.sql"),
        include_str!("enqueue.sql")
    )
}

fn statements<'a>(first: &'a str, script: &'a str) -> Vec<crate::pool::Statement<'a>> {
    let all = [first].into_iter().chain(script.split(";\n\n"));
    all.map(|sql| (sql, &[][..])).collect()
}

impl PostgresLog {
    pub(super) async fn create_objects(
        &self,
        has_schema: bool,
        pattern: &str,
    ) -> Result<(), Error> {
        // With IF NOT EXISTS, the role would need the right to create schemas although there is one.
        let schema = if has_schema {
            ""
        } else {
            "CREATE SCHEMA @;\n\n"
        };
        let script = format!(
            "{schema}{}\nINSERT INTO @.format VALUES ({VERSION}, {})",
            create(),
            literal(pattern)
        );
        // Processes that start together wait for the first one.
        let statements = statements("SET LOCAL lock_timeout = '5s'", &script);
        self.run(DURABLE, &statements).await.map(drop)
    }

    /// Upgrades the objects if that is needed.
    pub(super) async fn upgrade(&self) -> Result<(), Error> {
        if self.query(QUICK, IS_UPGRADED, &[]).await?.is_empty() {
            // The calls of `enqueue` wait behind this transaction.
            let statements = statements("SET LOCAL lock_timeout = '200ms'", UPGRADE);
            self.run(QUICK, &statements).await?;
            tracing::info!(
                schema = self.schema_name(),
                "the tables of the queue are upgraded"
            );
        }
        Ok(())
    }

    /// Upgrades the objects, and records their place. The queue works without both, so a failure is only reported. The owner repeats
    /// this, because a lock ends, and a restore can bring the earlier tables back.
    pub(super) async fn try_upgrade(&self) {
        let result = match self.upgrade().await {
            Ok(()) => self.record_origin().await,
            failed => failed,
        };
        let has_warned = self.upgrade_has_failed.swap(result.is_err(), Relaxed);
        if let (Err(error), false) = (result, has_warned) {
            tracing::warn!(
                %error,
                "cannot upgrade the tables of the queue, so copies of them are not recognized; retrying later, or their owner can run \
                 the output of `quorate store schema --upgrade`"
            );
        }
    }
}
