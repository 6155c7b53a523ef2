//! The role of a process, such as server or sidecar. This is not an access role.

/// The role of a process. The APIs and the metrics show its [name](Self::name).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessRole {
    /// A server.
    Serve,
    /// A sidecar beside an application.
    Sidecar,
    /// A server of `quorate dev`.
    Dev,
    /// An application with an embedded replica.
    Embedded,
    /// A process without an API, such as `work`.
    Other(&'static str),
}

impl ProcessRole {
    /// Returns the name of the role, which in a program is the subcommand that starts such a process.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Serve => "serve",
            Self::Sidecar => "sidecar",
            Self::Dev => "dev",
            Self::Embedded => "embedded",
            Self::Other(name) => name,
        }
    }
}
