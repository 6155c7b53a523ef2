//! Runs a table of scripts with each shell that this host has.

use super::*;
use quorate_core::supervisor::Exit;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The programs that the scripts use.
const PROGRAMS: [&str; 7] = ["cat", "grep", "head", "sleep", "tr", "wc", "yes"];
/// A writer that ignores SIGPIPE, as Python does.
const STUBBORN: &str = "stubborn() { trap '' PIPE; yes; }; ";

fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap();
    let mut candidates = std::env::split_paths(&path).map(|dir| dir.join(program));
    candidates.find(|candidate| candidate.is_file())
}

/// A directory of programs, like that of an image.
struct System {
    name: String,
    bin: tempfile::TempDir,
    shell: &'static [&'static str],
}

impl System {
    /// Returns `None` if this host lacks a shell.
    fn new(sh: &str, has_bash: bool, shell: &'static [&'static str]) -> Option<Self> {
        let bin = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(find(sh)?, bin.path().join("sh")).unwrap();
        for program in PROGRAMS.into_iter().chain(has_bash.then_some("bash")) {
            std::os::unix::fs::symlink(find(program)?, bin.path().join(program)).unwrap();
        }
        let name = format!("{}, where sh is {sh} and bash is {has_bash}", shell[0]);
        Some(Self { name, bin, shell })
    }

    fn all() -> Vec<Self> {
        let systems = [
            Self::new("sh", true, Stage::BASH),
            Self::new("dash", true, Stage::SHELL),
            Self::new("dash", false, Stage::SHELL),
            Self::new("bash", true, Stage::SHELL),
            Self::new("busybox", false, Stage::SHELL),
        ];
        systems.into_iter().flatten().collect()
    }

    fn script(&self, text: &str) -> CheckedScript {
        let words = self.shell.iter().chain([&text]);
        let command: Vec<OsString> = words.map(OsString::from).collect();
        let script = CheckedScript::new(&command, &command[0], true);
        script.unwrap().unwrap()
    }

    fn execute(&self, argv: &[OsString], dir: &Path) -> (Exit, String, String) {
        let mut command = Command::new(&argv[0]);
        command.args(&argv[1..]).current_dir(dir).env_clear();
        command.env("PATH", self.bin.path()).env("LANG", "C.UTF-8");
        command.env("WORK_ITEM_FILE", dir.join("item"));
        let output = command.stdin(Stdio::null()).output().unwrap();
        let exit = match output.status.code() {
            Some(code) => Exit::Code(code),
            None => Exit::Signal(output.status.signal().unwrap()),
        };
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (exit, text(output.stdout), text(output.stderr))
    }

    /// Returns the output of a script, then its exit code or `drop`, and then the failed command. A filter drops with 1.
    fn run(&self, text: &str, is_filter: bool) -> String {
        let dir = tempfile::tempdir().unwrap();
        let script = self.script(text);
        let (exit, stdout, stderr) = self.execute(&script.argv, dir.path());
        let notes = script.take_notes(&Dir::open(dir.path()).unwrap()).unwrap();
        assert!(!dir.path().join(NOTES).exists());
        let is_drop = is_filter && exit == Exit::Code(1);
        let end = match (
            script.verdict(&notes, exit, is_filter.then_some(1), &stderr),
            exit,
        ) {
            (Some(verdict), _) => {
                let cause = verdict.cause(None);
                format!(
                    "{} {}",
                    verdict.code,
                    cause.rsplit_once(" failed ").unwrap().0
                )
            }
            (None, _) if is_drop => "drop".to_owned(),
            (None, Exit::Code(65)) if stderr.contains("install bash") => "refused".to_owned(),
            (None, Exit::Code(code)) => code.to_string(),
            (None, Exit::Signal(signal)) => format!("signal {signal}"),
        };
        let words: Vec<&str> = stdout.split_whitespace().chain(["=>", &end]).collect();
        words.join(" ")
    }

    fn has_pipefail(&self) -> bool {
        self.run("command set -o pipefail", false) == "=> 0"
    }

    /// Checks a table with a line `SCRIPT  ==  OUTPUT => END` for each script, in which `¶` is a line break.
    fn check(&self, table: &str, is_filter: bool) {
        let has_pipefail = self.has_pipefail();
        let mut wrong = String::new();
        for row in table.lines().map(str::trim).filter(|row| !row.is_empty()) {
            let (text, expected) = row.split_once("  ==  ").unwrap();
            let mut text = text.replace('¶', "\n");
            if text.contains("stubborn") {
                text.insert_str(0, STUBBORN);
            }
            let is_refused =
                !has_pipefail && self.script(&text).checks.iter().any(Check::needs_pipefail);
            let expected = if is_refused { "=> refused" } else { expected };
            let found = self.run(&text, is_filter);
            if found != expected {
                wrong += &format!("{row}\n    found: {found}\n");
            }
        }
        assert!(wrong.is_empty(), "{}:\n{wrong}", self.name);
    }
}

fn check_everywhere(table: &str, is_filter: bool) {
    for system in System::all() {
        system.check(table, is_filter);
    }
}

#[test]
fn a_failure_in_a_pipe_or_a_substitution_fails_with_its_exit_code() {
    let table = r#"
        false | cat; echo on  ==  => 1 `false`
        echo a | (exit 3) | cat; echo on  ==  => 3 `(exit 3)`
        echo a | grep b; echo on  ==  => 1 `grep b`
        (exit 75) | grep a  ==  => 75 `(exit 75)`
        stubborn | (exit 65)  ==  => 65 `(exit 65)`
        { false; echo a; } 2>&1 |¶ cat  ==  => 1 `{ false; echo a; } 2>&1`
        for n in 1 2; do exit 4; done | cat  ==  => 4 `for n in 1 2; do exit 4; done`
        x=$(false; echo a); echo on  ==  => 1 `false; echo a`
        x=$(exit 65); echo on  ==  => 65 `exit 65`
        x=$(exit 3)$(true); echo on  ==  => 3 `exit 3`
        echo "$(exit 75)" on  ==  => 75 `exit 75`
        echo "$(false | cat)" on  ==  => 1 `false`
        echo "$(echo "$(exit 3)")" on  ==  => 3 `exit 3`
        echo `exit 3` on  ==  => 3 `exit 3`
        echo "`echo \"\`exit 3\`\"`" on  ==  => 3 `exit 3`
        echo ${x:-$(exit 3)} on  ==  => 3 `exit 3`
        echo $(($(exit 3) + 1))  ==  => 3 `exit 3`
        export x=$(exit 3); echo on  ==  => 3 `exit 3`
        f() { local x=$(exit 3); echo on; }; f  ==  => 3 `exit 3`
        for x in $(exit 3); do :; done; echo on  ==  => 3 `exit 3`
        case $(exit 3) in *) echo on;; esac  ==  => 3 `exit 3`
        cat > /dev/null <<E¶it's $(exit 3)¶E¶echo on  ==  => 3 `exit 3`
        echo "$(cat <<E | (exit 3)¶E¶echo a)" on  ==  => 3 `(exit 3)`
        echo "$(exit 3)" && echo on  ==  => 3 `exit 3`
        if [ "$(exit 3)" = a ]; then :; fi; echo on  ==  => 3 `exit 3`
        if [ "$(false; echo a)" = a ]; then :; fi; echo on  ==  => 1 `false; echo a`
        set +e; set -e; echo "$(exit 3)" on  ==  => 3 `exit 3`
        (set +e); echo "$(exit 3)" on  ==  => 3 `exit 3`
        set +e; (set -e; echo "$(exit 3)" > /dev/null)  ==  => 3 `exit 3`
        exec 2> /dev/null; cd /; echo "$(exit 3)" on  ==  => 3 `exit 3`
        trap : USR1; : "$(exit 3)"  ==  => 3 `exit 3`
    "#;
    check_everywhere(table, false);
}

#[test]
fn a_script_can_handle_a_failure() {
    let table = r#"
        if x=$(false); then echo yes; else echo no; fi  ==  no => 0
        x=$(exit 3) || echo $?  ==  3 => 0
        x=$(false; echo a) || exit 65  ==  => 65
        x=$(false && :; false || echo a) || exit 65; echo $x  ==  a => 0
        echo "$(false || true)" on  ==  on => 0
        echo "$(false)" on || true  ==  on => 0
        cat <<E || :¶$(false) on¶E  ==  on => 0
        false | cat || true; echo on  ==  on => 0
        { false || true; } | cat; echo on  ==  on => 0
        false | cat || exit 65  ==  => 65
        ! x=$(false); ! false | cat; echo on  ==  on => 0
        if [ -n "$(false)" ] || [ "$(false)" ]; then echo yes; else echo no; fi  ==  no => 0
        f() { [ -z "$(false)" ]; }; g() { f; }; if g; then echo yes; fi  ==  yes => 0
        f() { echo "$(false)" on; }; f || true  ==  on => 0
        set +e; x=$(exit 3); echo $? "$(false; echo a)"  ==  3 a => 0
        set +e; (exit 3) | cat; echo $?  ==  3 => 0
        trap 'echo $?' EXIT; x=$(exit 3)  ==  3 => 3 `exit 3`
        trap 'exit 65' EXIT; x=$(exit 3)  ==  => 65
        echo a | cat; exit 65  ==  a => 65
    "#;
    check_everywhere(table, false);
}

#[test]
fn a_false_test_before_a_command_is_no_failure() {
    let table = r#"
        echo a $([ a = b ] && echo -v) `test a = a && echo -w`  ==  a -w => 0
        echo "$([ a = a ] && [ a = b ] &&¶ echo a)" on  ==  on => 0
        for x in a b; do [ $x = a ] && echo $x; done | cat  ==  a => 0
        echo $(echo a | while read -r x; do grep -q $x /dev/null && echo $x; done) on  ==  on => 0
        if [ "$([ a = b ] && echo a)" = "" ]; then echo yes; fi  ==  yes => 0
        echo $([ a = a ] && cat <<E¶a¶E¶)  ==  a => 0
        echo $([ a = b ] && echo a || echo b) $([ a = b ] && echo a; echo $?)  ==  b 1 => 0
        echo $(if [ a = b ] && true; then echo a; else echo b; fi)  ==  b => 0
        echo $(f() { [ a = b ] && true; }; f || echo b)  ==  b => 0
        if x=$([ a = b ] && echo a); then echo yes; else echo no; fi  ==  no => 0
        echo "$([ a = a ] && exit 3)" on  ==  => 3 `[ a = a ] && exit 3`
        echo "$(grep -q a missing && echo a)" on  ==  => 1 `grep -q a missing && echo a`
        echo "$(false && echo a)" on  ==  => 1 `false && echo a`
    "#;
    check_everywhere(table, false);
}

#[test]
fn a_writer_that_sigpipe_ends_is_no_failure() {
    let table = r#"
        yes | head -n 1; echo on  ==  y on => 0
        yes | tr y n | head -n 1; echo on  ==  n on => 0
        while :; do echo a; done | head -n 1; echo on  ==  a on => 0
        while :; do echo a | cat; done | head -n 1; echo on  ==  a on => 0
        x=$(yes | head -n 1); echo $x "$(yes | head -n 1)" `yes | head -n 1`  ==  y y y => 0
        if yes | grep -q y; then echo yes; fi  ==  yes => 0
        yes | grep -q y && echo yes  ==  yes => 0
        ! yes | grep -q y || echo yes  ==  yes => 0
        (exit 141) | cat; echo on  ==  => 141 `(exit 141)`
        (echo a; exit 3) | head -n 1 > /dev/null; echo on  ==  => 3 `(echo a; exit 3)`
        stubborn | head -n 1; echo on  ==  y => 1 `stubborn`
        if stubborn | grep -q y; then :; fi  ==  => 1 `stubborn`
        stubborn | head -n 1 || true  ==  y => 0
    "#;
    check_everywhere(table, false);
}

#[test]
fn only_the_answer_of_a_filter_drops_its_item() {
    let table = r#"
        echo a | grep -q a  ==  => 0
        echo a | grep -q b  ==  => drop
        yes | { head -n 1 > /dev/null; false; }  ==  => drop
        [ "$(echo a)" = b ]  ==  => drop
        x=$(false) || exit 1  ==  => drop
        { false || true; } | grep -q a  ==  => drop
        x=$(false | cat || true); [ -n "$x" ]  ==  => drop
        false | grep -q a  ==  => 1 `false`
        (sleep 0.1; exit 75) | false  ==  => 75 `(sleep 0.1; exit 75)`
        x=$(false); true  ==  => 1 `false`
        x=$(echo a | grep b)  ==  => 1 `echo a | grep b`
        x=$(false) && true  ==  => 1 `false`
        [ "$(false)" = a ]  ==  => 1 `false`
        [ -n "$(false)" ] || exit 1  ==  => 1 `false`
        if false | grep -q a; then exit 0; fi; exit 1  ==  => 1 `false`
        set +e; false | grep -q a  ==  => 1 `false`
        stubborn | grep -q y  ==  => 1 `stubborn`
    "#;
    check_everywhere(table, true);
}

#[test]
fn the_checks_change_no_result() {
    let table = r#"
        false || echo $? | cat; false || echo "$(echo $?)"  ==  1 1 => 0
        set -- a b; echo $2 | cat; echo "$(echo $#)"  ==  b 2 => 0
        echo 'a|b' "c|$(echo "d|e")" f\|g $((1 | 2)) # h | i  ==  a|b c|d|e f|g 3 => 0
        x='a|b'; echo ${x%|*} ${#x} "${x#"a|"}" '$(false)' \$\(false\) | cat  ==  a 3 b $(false) $(false) => 0
        case b in a|b) echo c | cat;; (d) ;; esac | cat  ==  c => 0
        echo $(case a in (a) echo b; esac) $( (echo c) ) $() `# d`  ==  b c => 0
        cat <<E | tr a b¶a | $(echo a)¶E¶cat <<'E' | cat¶$(false)¶E  ==  b | b $(false) => 0
        x=$(cat <<E¶a¶E¶); y=$(cat <<E | tr a b¶a¶E¶echo c # d¶); echo $x $y  ==  a b c => 0
        x=$(cat <<'E'¶it's¶E¶echo 'a'; echo "$(cat <<F¶b's¶F¶)") || :; echo $x  ==  it's a b's => 0
        if x=$(cat <<E¶a¶E¶echo b¶); then echo $x; fi  ==  a b => 0
        echo `echo 'a\\|b' | tr -d '\\\\'`  ==  a|b => 0
        #!/bin/sh¶echo a \¶ | cat  ==  a => 0
        f()¶{ echo ä; } > /dev/stdout¶f | if true; then cat; fi  ==  ä => 0
        echo a | cat & wait  ==  a => 0
        trap 'echo end' EXIT; { trap 'echo inner' EXIT; echo a; } | cat  ==  a inner end => 0
    "#;
    check_everywhere(table, false);
}

#[test]
fn the_additions_of_bash_are_checked_too() {
    let table = r#"
        cat <(exit 3); echo on  ==  => 3 `exit 3`
        while read -r x; do :; done < <(false); echo on  ==  => 1 `false`
        head -n 1 <(yes); echo on  ==  y on => 0
        x=(a $(exit 3)); echo on  ==  => 3 `exit 3`
        echo "$(< missing)" on  ==  => 1 `< missing`
        echo a > f; if x=$(<f); then echo $x "$(< f)"; fi  ==  a a => 0
        [[ a =~ ^(a|b)$ ]] && (( 1 | 2 )) && echo $'\'|' |& cat  ==  '| => 0
        [[ -n $(false) ]] || echo no  ==  no => 0
        function f { for ((n = 0; n < 2; n++)) { echo $n; }; }; f | cat  ==  0 1 => 0
        set +o pipefail; false | cat; echo on  ==  on => 0
        (exit 3) | cat || echo "${PIPESTATUS[0]}" | cat  ==  3 => 0
        shopt -s lastpipe; echo a | read -r x; echo $x  ==  a => 0
        sleep 9 & kill $(jobs -p); echo on  ==  on => 0
        f() { echo a | cat; }; export -f f; bash -c f 2>&1  ==  a => 0
    "#;
    for shell in [Stage::BASH, Stage::SHELL] {
        let system = System::new("sh", true, shell).unwrap();
        system.check(table, false);
    }
}

#[test]
fn bash_gives_a_script_the_result_that_sh_gave_it() {
    let scripts = [
        r#"echo "a\nb" '\\'; echo -n c"#,
        "echo {a,b} {1..3}",
        "echo $0",
        "GROUPS=a || :; echo $GROUPS",
        "x=ä; echo ${#x}",
        "alias a='echo b'\na",
        "f() { false; echo a; }; if eval false; then :; fi; eval 'x=$(f)'; echo on",
    ];
    for system in ["dash", "bash"].map(|sh| System::new(sh, true, Stage::SHELL)) {
        let Some(system) = system else { continue };
        for text in scripts {
            let plain = ["sh", "-eu", "-c", text].map(OsString::from);
            let [expected, found] = [&plain[..], &system.script(text).argv]
                .map(|argv| system.execute(argv, system.bin.path()));
            assert_eq!(found, expected, "{text}");
        }
    }
}

#[test]
fn messages_have_the_line_numbers_of_the_script() {
    for system in System::all() {
        let script = system.script("echo $(echo a) | cat\n\nmissing");
        let (_, _, stderr) = system.execute(&script.argv, system.bin.path());
        // BusyBox counts the lines of `-c` from 0.
        let line = if system.name.contains("busybox") {
            2
        } else {
            3
        };
        assert!(stderr.contains(&format!(" {line}: missing")), "{stderr}");
    }
}

#[test]
fn without_an_agent_the_exit_code_is_that_of_the_failed_command() {
    for system in System::all() {
        let script = system.script("echo a >&2; echo \"$(exit 65)\" on");
        let ended = system.execute(&script.standalone(), system.bin.path());
        let stderr = "a\n`exit 65` failed\n".to_owned();
        assert_eq!(ended, (Exit::Code(65), String::new(), stderr));
    }
}

#[test]
fn an_incomplete_or_deep_script_is_refused() {
    let error = checks_of("a | b\nif c; then\n)").unwrap_err();
    assert!(error.contains("in line 3"), "{error}");
    for part in [
        "$(", "(", "\"`", "'", "${", ")", "! ", "f() ", "x=(", "{ ", ";",
    ] {
        let script = format!("a | b; {}", part.repeat(10_001));
        assert!(checks_of(&script).is_err(), "{part}");
    }
}
