//! What the runner reports while it works. The runner prints nothing itself.

use quorate_core::error::Hint;
use quorate_core::text::printable;
use quorate_work_queue::pipelines::RunView;
use std::fmt;
use std::sync::Arc;

/// Something that has happened during a run. Its text is meant for a person, and can change in any version.
#[derive(Clone, Debug)]
pub struct Event {
    kind: EventKind,
    message: String,
    hints: Vec<Hint>,
    view: Option<Box<RunView>>,
}

/// How much attention an [`Event`] needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// The work has advanced. A later event replaces this one.
    Progress,
    /// The runner has made a decision or finished a step, such as continuing an earlier run.
    Notice,
    /// A job has failed, or the results may not be what the author of the pipeline expects.
    Warning,
}

impl Event {
    /// Returns how much attention the event needs.
    pub fn kind(&self) -> EventKind {
        self.kind
    }

    /// Returns the text without the hints.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Returns the advice that is available as data.
    pub fn hints(&self) -> &[Hint] {
        &self.hints
    }

    /// Returns the state of the run and of its stages, if the event reports the progress of jobs.
    pub fn view(&self) -> Option<&RunView> {
        self.view.as_deref()
    }

    fn new(kind: EventKind, message: impl fmt::Display) -> Self {
        Self {
            kind,
            message: printable(&message.to_string()).to_string(),
            hints: Vec::new(),
            view: None,
        }
    }

    pub(crate) fn progress(message: impl fmt::Display) -> Self {
        Self::new(EventKind::Progress, message)
    }

    pub(crate) fn notice(message: impl fmt::Display) -> Self {
        Self::new(EventKind::Notice, message)
    }

    pub(crate) fn warning(message: impl fmt::Display) -> Self {
        Self::new(EventKind::Warning, message)
    }

    pub(crate) fn with_hint(mut self, hint: Hint) -> Self {
        self.hints.push(hint);
        self
    }

    pub(crate) fn with_view(mut self, view: RunView) -> Self {
        self.view = Some(Box::new(view));
        self
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kind == EventKind::Warning {
            f.write_str("warning: ")?;
        }
        f.write_str(&self.message)?;
        // The last of several lines can be the output of a command.
        let separator = if self.message.contains('\n') {
            "\nhint: "
        } else {
            "; "
        };
        self.hints
            .iter()
            .try_for_each(|hint| write!(f, "{separator}{hint}"))
    }
}

/// The receiver of the events of a call that returns no [`Run`](crate::Run).
#[derive(Clone)]
pub struct Events(Arc<dyn Fn(Event) + Send + Sync>);

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}

impl Events {
    /// Calls a function for each event. It must not block.
    pub fn new(receive: impl Fn(Event) + Send + Sync + 'static) -> Self {
        Self(Arc::new(receive))
    }

    /// Returns a receiver that drops all events.
    pub fn ignored() -> Self {
        Self::new(drop)
    }

    pub(crate) fn send(&self, event: Event) {
        self.0(event);
    }

    pub(crate) fn notice(&self, message: impl fmt::Display) {
        self.send(Event::notice(message));
    }

    pub(crate) fn warn(&self, message: impl fmt::Display) {
        self.send(Event::warning(message));
    }
}
