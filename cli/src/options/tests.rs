//! Goes through each option of each command, so that a new one cannot be forgotten.
//!
//! The test shows that an option reaches a field of its command. The compiler's warning about unused fields shows that something
//! reads that field. That each mode reads it is a statement of the author, in a rule or in [`IN_EACH_MODE`].

use super::rules::{self, Mode};
use super::settings::ReadFlags;
use super::{check, name_of};
use crate::args::Cli;
use clap::builder::PossibleValue;
use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, CommandFactory as _, FromArgMatches as _};
use quorate_core::runtime::help::setting_of;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;

/// The optional flags that need no rule: the command uses them, or else the parser or the command itself refuses them.
const IN_EACH_MODE: &str = "
batch create: join key on-dead
batch list: limit
batch results: limit
blobs configure: interval keep quota
blobs gc: dry-run
cluster add: dry-run learner timeout
cluster certs: client days host nodes renew
cluster promote: dry-run timeout
cluster remove: dry-run timeout
cluster replace: dry-run timeout
cluster restore: data-dir store
cluster status: all-contexts timeout
cluster transfer: to
cluster unsafe-recover: accept-damage dry-run repair-from yes
cluster upgrade: level
config roles: check-names roles-file
config show: origin
dev: election-listen scatter-listen
doctor: all-contexts
election exec: candidate forward-signals hold kill-grace metadata once priority stdin stop-grace ttl wait
election list: prefix
election revoke: reason token
election transfer: drain wait
healthcheck: probe timeout
jobs events: after
jobs list: all cause error-contains label limit origin payload-contains state
jobs log: attempt
kubernetes check: timeout
kubernetes secrets: days host nodes only-token
pipeline delete: yes
pipeline results: lines to
pipeline retry: from resume
pipeline run: dry-run exclude from json-lines key label lines param resume template to watch
pipeline runs: limit
pipeline shell: engine env secret work-dir
pipeline show: svg
pipeline watch: exit-when-held keep-going
pipeline work: engine env http-files http-no-backoff http-token-file in-image kill-grace lease name no-fetch-children
pipeline work: progress-total provides secret shard slots stage stdout user work-dir
queue cancel: cause dry-run error-contains label origin payload-contains state yes
queue causes: limit
queue delete: yes
queue drain: watch
queue events: after
queue get: watch
queue list: all-contexts
queue move: dry-run follow
queue purge: yes
queue redrive: cause dry-run error-contains label max older-than origin payload-contains rate state to to-origin yes
queue set: ageing backoff-initial backoff-max concurrency concurrency-per-key dead-letter fairness lease max-attempts max-bytes
queue set: max-bytes-per-key max-jobs max-jobs-per-key no-dead-letter order quarantine rate rate-per-key retention
queue set: retention-cancelled retention-completed retention-dead speculation stall timeout yes
scatter check: against-ca header ignore requests timeout
scatter explain: key shard timeout-ms
scatter query: key shard timeout-ms
schedule set: concurrency-key fairness-key idempotent label max-attempts missed overlap priority requires timeout timezone
source: dedupe-window interval timeout
store declare: store store-password-file yes
store schema: election-schema schema store upgrade
submit: batch concurrency-key deadline dedupe delay depends-on fairness-key glob idempotent json-lines label lines max-attempts
submit: priority requires template timeout
watch-dir: dedupe-window glob interval label settle template to
why: watch
work: env http http-files http-no-backoff http-token-file image kill-grace lease name provides secret slots stdout work-dir
workers quarantine: reason
";

/// The flags that nothing reads, because they name what happens anyway.
const EXPLICIT_DEFAULTS: [&str; 2] = ["--keep-paths", "--exit-when-held"];

/// Each argument accepts one of these values, or lists its own.
const SAMPLES: [&str; 12] = [
    "a=7",
    "7",
    "77s",
    "j10000000000000007",
    "b10000000000000007",
    "r10000000000000007",
    "e10000000000000007",
    "s10006b002be800002",
    "0123456789ab",
    "http://127.0.0.1:7",
    "/a",
    "7:7",
];

/// A command without subcommands, with one value of its choice, such as `serve work-queue`.
struct Case<'a> {
    root: &'a RefCell<Command>,
    command: Command,
    path: Vec<String>,
    choice: Option<String>,
    /// A valid value for each argument that takes one, by its name.
    samples: BTreeMap<String, String>,
}

/// Why a command line is refused.
#[derive(Debug, PartialEq)]
enum Refusal {
    Parser(ErrorKind),
    Check(String),
}

fn cases(root: &RefCell<Command>) -> Vec<Case<'_>> {
    let mut cases = Vec::new();
    let mut pending = vec![(Vec::new(), root.borrow().clone())];
    while let Some((path, command)) = pending.pop() {
        for subcommand in command.get_subcommands() {
            let path = [&path[..], &[subcommand.get_name().to_owned()]].concat();
            pending.push((path, subcommand.clone()));
        }
        if command.has_subcommands() {
            continue;
        }
        let arguments = command.get_arguments();
        let samples: BTreeMap<String, String> = arguments
            .filter_map(|argument| Some((name_of(argument), sample(argument)?)))
            .collect();
        cases.extend(choices(&command).into_iter().map(|choice| Case {
            root,
            command: command.clone(),
            path: path.clone(),
            choice,
            samples: samples.clone(),
        }));
    }
    cases
}

fn is_choice(argument: &Arg) -> bool {
    argument.is_positional() && !argument.get_possible_values().is_empty()
}

fn choices(command: &Command) -> Vec<Option<String>> {
    let Some(choice) = command.get_arguments().find(|argument| is_choice(argument)) else {
        return vec![None];
    };
    let values = choice.get_possible_values();
    let values = values.iter().map(|value| Some(value.get_name().to_owned()));
    let none = (!choice.is_required_set()).then_some(None);
    values.chain(none).collect()
}

/// Returns a valid value other than the default, unless the argument takes none.
fn sample(argument: &Arg) -> Option<String> {
    if !argument.get_action().takes_values() {
        return None;
    }
    let parser = argument.get_value_parser().clone();
    let mut probe = Command::new("probe").arg(Arg::new("value").value_parser(parser));
    let listed = argument.get_possible_values();
    let listed = listed.iter().map(PossibleValue::get_name);
    let mut values = listed.chain(SAMPLES).filter(|value| {
        let mut defaults = argument.get_default_values().iter();
        defaults.all(|default| default != *value)
    });
    let valid = values.find(|value| probe.try_get_matches_from_mut(["probe", value]).is_ok());
    valid.map(str::to_owned)
}

impl Case<'_> {
    fn words(&self) -> Vec<String> {
        self.path.iter().chain(&self.choice).cloned().collect()
    }

    /// Returns the optional flags. A hidden one that accepts no value only gives advice.
    fn flags(&self) -> impl Iterator<Item = &Arg> {
        self.command.get_arguments().filter(|flag| {
            let name = name_of(flag);
            let lacks_value = flag.get_action().takes_values() && !self.samples.contains_key(&name);
            assert!(
                !lacks_value || flag.is_hide_set(),
                "add a sample for {name}"
            );
            let is_help = ["--help", "--help-all", "--version"].contains(&name.as_str());
            !(flag.is_positional() || flag.is_required_set() || is_help || lacks_value)
        })
    }

    /// Whether a line with these terms has one of the others.
    fn has_any(&self, terms: &[String], any_of: &[&str]) -> bool {
        let has_pattern = self.choice.is_some() && any_of.contains(&"PATTERN");
        has_pattern || terms.iter().any(|term| any_of.contains(&term.as_str()))
    }

    /// Returns the command line with these terms, and with all required arguments.
    fn arguments(&self, terms: &[String]) -> Vec<OsString> {
        let term_of = |argument: &Arg| {
            let name = name_of(argument);
            let mut terms = terms.iter();
            let term = terms.rfind(|term| term.split(' ').next() == Some(&name));
            let is_chosen = is_choice(argument) && self.choice.is_some();
            let is_needed = argument.is_required_set() || is_chosen;
            term.cloned().or(is_needed.then_some(name))
        };
        let mut words = [&["quorate".to_owned()], &self.path[..]].concat();
        let (last, first): (Vec<&Arg>, Vec<&Arg>) = self
            .command
            .get_positionals()
            .partition(|argument| argument.is_last_set());
        let used = first
            .iter()
            .rposition(|argument| term_of(argument).is_some());
        for argument in first.iter().take(used.map_or(0, |index| index + 1)) {
            let choice = self.choice.as_ref().filter(|_| is_choice(argument));
            words.push(choice.unwrap_or(&self.samples[&name_of(argument)]).clone());
        }
        let flags = self.command.get_opts().chain(self.flags());
        let flags: BTreeSet<String> = flags.filter_map(term_of).collect();
        words.extend(flags.iter().map(|term| match self.samples.get(term) {
            Some(value) => format!("{term}={value}"),
            None => term.replace(' ', "="),
        }));
        if last.into_iter().any(|argument| term_of(argument).is_some()) {
            words.extend(["--", "true"].map(str::to_owned));
        }
        words.into_iter().map(OsString::from).collect()
    }

    fn parse(&self, terms: &[String]) -> Result<ArgMatches, Refusal> {
        parse(&mut self.root.borrow_mut(), &self.arguments(terms))
    }

    /// Returns the shortest valid lines. There are several if the command needs one of several arguments.
    fn starts(&self) -> Vec<Vec<String>> {
        if self.parse(&[]).is_ok() {
            return vec![Vec::new()];
        }
        let arguments = self.command.get_positionals().chain(self.flags());
        let lines = arguments.map(|argument| vec![name_of(argument)]);
        lines.filter(|line| self.parse(line).is_ok()).collect()
    }

    /// Returns a line with a further term, and with what the rules need for it.
    fn completed(&self, start: &[String], term: &str) -> Vec<String> {
        let mut line = with(start, term);
        for rule in rules::of(&self.words()) {
            if let Mode::With(any_of) = rule.mode
                && rule.options.contains(&term)
                && !self.has_any(&line, any_of)
            {
                line = self.completed(&line, any_of[0]);
            }
        }
        line
    }

    /// Returns the fields of the command for the first valid line with this flag, after it has checked that the flag changes them.
    fn fields_with(&self, starts: &[Vec<String>], name: &str) -> Option<String> {
        let fields = |line: &[String]| {
            let cli = Cli::from_arg_matches(&self.parse(line).ok()?);
            Some(format!("{:?}", cli.unwrap()))
        };
        starts.iter().find_map(|start| {
            let mut line = self.completed(start, name);
            let with_flag = fields(&line)?;
            line.retain(|term| term != name);
            let without_flag = fields(&line);
            assert_ne!(without_flag.as_ref(), Some(&with_flag), "{name} is lost");
            Some(with_flag)
        })
    }

    #[track_caller]
    fn assert_refused(&self, line: &[String], names: &[&str]) {
        let is_explained = match self.parse(line) {
            Err(Refusal::Check(message)) => names.iter().all(|name| message.contains(name)),
            Err(Refusal::Parser(kind)) => kind == ErrorKind::ArgumentConflict,
            Ok(_) => false,
        };
        assert!(is_explained, "{:?}: {names:?}", self.arguments(line));
    }

    /// Checks that each rule for a flag refuses it outside its mode. Returns whether there is one.
    fn check_rules(&self, start: &[String], name: &str) -> bool {
        let mut has_rule = false;
        for rule in rules::of(&self.words()) {
            let mut options = rule.options.iter();
            let Some(&option) = options.find(|term| term.split(' ').next() == Some(name)) else {
                continue;
            };
            has_rule = true;
            let line = with(start, option);
            match rule.mode {
                Mode::With(any_of) if self.has_any(&line, any_of) => {}
                Mode::With(any_of) => {
                    self.assert_refused(&line, &[option, " needs "]);
                    let others = self.flags().map(|other| with(&line, &name_of(other)));
                    for line in others.filter(|line| !self.has_any(line, any_of)) {
                        self.assert_refused(&line, &[]);
                    }
                }
                Mode::Without(other) if self.has_flag(other) => {
                    self.assert_refused(&with(&line, other), &[option]);
                }
                Mode::Without(_) => {}
                Mode::Never => self.assert_refused(&line, &[]),
            }
        }
        has_rule
    }

    fn has_flag(&self, term: &str) -> bool {
        let name = term.split(' ').next();
        self.flags().any(|flag| name == Some(&name_of(flag)))
    }
}

fn with(line: &[String], term: &str) -> Vec<String> {
    [line, &[term.to_owned()]].concat()
}

fn parse(root: &mut Command, arguments: &[OsString]) -> Result<ArgMatches, Refusal> {
    let matches = root.try_get_matches_from_mut(arguments);
    let matches = matches.map_err(|error| Refusal::Parser(error.kind()))?;
    check(root, &matches, arguments).map_err(|failure| Refusal::Check(failure.message))?;
    Ok(matches)
}

#[test]
fn each_option_of_each_command_takes_effect_or_is_refused() {
    let root = RefCell::new(Cli::command());
    root.borrow_mut().build();
    let mut without_rule = BTreeSet::new();
    let mut is_usable = BTreeMap::<String, bool>::new();
    for case in cases(&root) {
        let command = case.path.join(" ");
        let read = ReadFlags::of(&case.words());
        let starts = case.starts();
        assert!(!starts.is_empty(), "{command} has no valid line");
        for flag in case.flags() {
            let name = name_of(flag);
            if !read.contains(flag) {
                case.assert_refused(&with(&starts[0], &name), &[&name]);
                continue;
            }
            let mut has_rule = false;
            for start in &starts {
                has_rule |= case.check_rules(start, &name);
            }
            // One table gives all settings their flags and their fields.
            if !has_rule && setting_of(flag).is_some() {
                continue;
            }

            let fields = case.fields_with(&starts, &name);
            let unread_field = format!(" _{}:", name[2..].replace('-', "_"));
            let is_unread = fields
                .as_ref()
                .is_some_and(|all| all.contains(&unread_field));
            assert!(!is_unread || EXPLICIT_DEFAULTS.contains(&name.as_str()));
            *is_usable.entry(format!("{command} {name}")).or_default() |= fields.is_some();

            if !has_rule && name != "--output" && name != "--local" {
                without_rule.insert(format!("{command} {name}"));
            }
        }
    }
    // Without a feature, some commands do not exist.
    let mut stated = stated_options();
    stated.retain(|option| is_usable.contains_key(option) || cfg!(feature = "default"));
    let differences: Vec<_> = without_rule.symmetric_difference(&stated).collect();
    assert!(
        differences.is_empty(),
        "add a rule for a new option, or add it to IN_EACH_MODE if each mode uses it: {differences:?}"
    );
    is_usable.retain(|_, is_usable| !*is_usable);
    assert!(
        is_usable.is_empty(),
        "no line has these options; replace clap's `requires` by a rule: {is_usable:?}"
    );
}

/// Returns each entry of [`IN_EACH_MODE`] as `queue get --watch`.
fn stated_options() -> BTreeSet<String> {
    let lines = IN_EACH_MODE
        .lines()
        .filter_map(|line| line.split_once(": "));
    let options = lines.flat_map(|(command, names)| {
        let names = names.split(' ');
        names.map(move |name| format!("{command} --{name}"))
    });
    options.collect()
}

#[test]
fn a_flag_is_checked_wherever_it_stands_and_has_one_value() {
    let mut root = Cli::command();
    for (line, refusal) in [
        ("--context a jobs list q --local", "--context has no effect"),
        ("jobs --servers a list q --local", "--servers has no effect"),
        ("--context a man dir", "--context has no effect"),
        ("-o json work q -- true", "--output has no effect"),
        ("--context a why --context=b", "--context is given twice"),
        ("-ojson why --output yaml", "--output is given twice"),
        ("queue --servers a list --servers b", "is given twice"),
        ("pipeline run p 1 --param a=1 --param a=2", "values for a"),
        ("work q --env A=1 --env A=2 -- true", "values for A"),
        ("work q --env A=1 --env A=1 --env B= -- true", ""),
        ("work q --servers a -- program --servers b -o c", ""),
    ] {
        let words = ["quorate"].into_iter().chain(line.split(' '));
        let arguments: Vec<OsString> = words.map(OsString::from).collect();
        match parse(&mut root, &arguments) {
            Ok(_) => assert_eq!(refusal, "", "{line}"),
            Err(Refusal::Check(text)) if !refusal.is_empty() && text.contains(refusal) => {}
            Err(other) => panic!("{line}: {other:?}"),
        }
    }
}
