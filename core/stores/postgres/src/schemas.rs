//! The SQL that creates the tables, for tools that run migrations.

use crate::row;
use crate::session::{identifier, literal};
use crate::url::{self, Url};
use quorate_core::Error;

/// The schemas of the work queue and of the elections.
#[doc(hidden)]
#[derive(Debug)]
pub struct Schemas {
    #[cfg_attr(
        not(feature = "log"),
        allow(dead_code, reason = "only the log uses it")
    )]
    log: Option<String>,
    elections: Option<String>,
}

impl Schemas {
    /// Takes the names from the arguments, or else from the URL.
    ///
    /// # Errors
    /// `invalid_argument` if the URL or a name is invalid.
    pub fn new(
        url: Option<&str>,
        schema: Option<&str>,
        election_schema: Option<&str>,
    ) -> Result<Self, Error> {
        schema
            .map_or(Ok(()), url::check_schema)
            .map_err(Error::invalid)?;
        election_schema
            .map_or(Ok(()), url::check_election_schema)
            .map_err(Error::invalid)?;
        let url = url.map(Url::parse).transpose()?;
        let (log, elections) = url.map_or((None, None), |it| (it.schema, it.election_schema));
        Ok(Self {
            log: schema.map(str::to_owned).or(log),
            elections: election_schema.map(str::to_owned).or(elections),
        })
    }

    /// Returns the statements that create the table of elections.
    pub fn elections_sql(&self) -> String {
        let schema = self.elections.as_deref();
        let table = row::create(&row::table_in(schema));
        format!(
            "{}{table};\n",
            schema.map(create_schema).unwrap_or_default()
        )
    }

    /// Returns the statements that create the objects of a log. They add no row, so the rows of another log can follow.
    #[cfg(feature = "log")]
    pub fn log_sql(&self) -> String {
        let schema = self.log_schema();
        create_schema(schema) + &crate::log::objects::create().replace('@', &identifier(schema))
    }

    /// Returns the statements that upgrade the objects of version 0.1.1.
    #[cfg(feature = "log")]
    pub fn upgrade_sql(&self) -> String {
        crate::log::objects::UPGRADE.replace('@', &identifier(self.log_schema()))
    }

    #[cfg(feature = "log")]
    fn log_schema(&self) -> &str {
        self.log.as_deref().unwrap_or(crate::log::DEFAULT_SCHEMA)
    }
}

/// With IF NOT EXISTS, the role would need the right to create schemas although there is one.
fn create_schema(name: &str) -> String {
    let (text, name) = (literal(name), identifier(name));
    let block = format!(
        "BEGIN IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = {text}) THEN CREATE SCHEMA {name}; END IF; END"
    );
    match name.contains('$') {
        true => format!("DO {};\n\n", literal(&block)),
        false => format!("DO $$ {block} $$;\n\n"),
    }
}
