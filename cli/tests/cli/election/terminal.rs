//! Types `election exec` into an interactive shell, and presses keys while it runs.

use super::script::{await_file, create_file};
use super::{Exec, start};
use crate::support::{Dev, TIMEOUT, poll, quorate};
use quorate_harness::{clean_command, find_program};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::sync::{Arc, Mutex};

const CTRL_C: &str = "\x03";
const CTRL_Z: &str = "\x1a";

/// A terminal with bash, in which `$X` stands for `quorate election exec e`.
struct Shell {
    _bash: Exec,
    keyboard: File,
    /// The output that no expectation has consumed.
    screen: Arc<Mutex<String>>,
}

impl Shell {
    fn start(dev: &Dev) -> Self {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let keyboard = File::from(openpt(flags).unwrap());
        unlockpt(&keyboard).unwrap();
        let terminal = ioctl_tiocgptpeer(&keyboard, flags).unwrap();
        let mut bash = clean_command(&find_program("setsid"));
        bash.args("--ctty env --default-signal bash --norc --noediting -b -i".split(' '))
            .env(
                "X",
                format!("{} election exec e --ttl 1m", quorate().display()),
            )
            .env("PS1", "prompt> ")
            .env("HISTFILE", "/dev/null")
            .env("QUORATE_SERVERS", &dev.election)
            .current_dir(dev.path(""))
            .stdin(terminal.try_clone().unwrap())
            .stdout(terminal.try_clone().unwrap())
            .stderr(terminal);
        let screen = Arc::new(Mutex::new(String::new()));
        let (mut output, shown) = (keyboard.try_clone().unwrap(), Arc::clone(&screen));
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = output.read(&mut buffer) {
                *shown.lock().unwrap() += &String::from_utf8_lossy(&buffer[..length]);
            }
        });
        let shell = Self {
            _bash: Exec(bash.spawn().unwrap()),
            keyboard,
            screen,
        };
        shell.shows("prompt> ");
        shell
    }

    fn press(&self, keys: &str) {
        (&self.keyboard).write_all(keys.as_bytes()).unwrap();
    }

    /// Types a line, and consumes its echo.
    fn enter(&self, line: &str) {
        self.press(&format!("{line}\n"));
        self.shows(line);
    }

    /// Waits for a text, and returns the output up to it.
    #[track_caller]
    fn shows(&self, text: &str) -> String {
        poll(TIMEOUT, || {
            let mut screen = self.screen.lock().unwrap();
            let start = screen.find(text).ok_or(format!("{text:?} in {screen}"))?;
            Ok(screen.drain(..start + text.len()).collect())
        })
    }
}

#[test]
#[ignore = "needs setsid"]
fn a_prompt_for_a_password_works_without_options_and_after_fg() {
    let dev = start();
    let shell = Shell::start(&dev);
    let ask =
        "$X -- sh -c 'exec < /dev/tty; stty -echo; echo word?; read w; stty echo; echo got $w'";
    // The script gets the terminal back.
    shell.enter(&format!("({ask}; read line; echo then $line)"));
    shell.shows("word?");
    shell.press("secret\n");
    assert!(!shell.shows("got secret").contains("\nsecret"));
    shell.enter("more");
    shell.shows("then more");

    // timeout(1) ignores the signal that pauses its child.
    shell.enter("$X -- timeout 600 sh -c 'echo ready; read w < /dev/tty; echo got $w'");
    shell.shows("ready");
    shell.press("nested\n");
    shell.shows("got nested");
    shell.shows("prompt> ");

    shell.enter(&format!("{ask} &"));
    shell.shows("bring this job to the foreground");
    shell.enter("fg");
    shell.shows("word?\r\n");
    shell.press("other\n");
    shell.shows("got other");
}

#[test]
#[ignore = "needs setsid"]
fn ctrl_c_ends_the_script_and_restores_the_terminal() {
    let dev = start();
    let shell = Shell::start(&dev);
    let command = "sh -c \"stty -echo; echo ready; exec cat\"";
    shell.enter(&format!("bash -c '$X --stdin -- {command}; touch next'"));
    shell.shows("ready");
    shell.press(CTRL_C);
    shell.shows("prompt> ");
    shell.enter("echo status $?");
    shell.shows("status 130");

    // Here, only exec receives the key.
    shell.enter("bash -c '$X -- sh -c \"echo ready; exec sleep 1000\"; touch next'");
    shell.shows("ready");
    shell.press(CTRL_C);
    shell.shows("prompt> ");
    let command = "sh -c \"echo ready; sleep 1000; true\"";
    shell.enter(&format!(
        "bash -c '$X --forward-signals -- {command}; touch next'"
    ));
    shell.shows("ready");
    // A shell that is about to start its child would lose the signal.
    poll(TIMEOUT, || {
        shell.press(CTRL_C);
        std::thread::sleep(std::time::Duration::from_millis(300));
        let has_prompt = shell.screen.lock().unwrap().contains("prompt> ");
        has_prompt.then_some(()).ok_or("no prompt".to_owned())
    });
    assert!(!dev.path("next").exists());
}

#[test]
#[ignore = "needs setsid"]
fn ctrl_z_suspends_the_command_too_and_it_continues_with_fg_or_bg() {
    let dev = start();
    let shell = Shell::start(&dev);
    shell.enter("$X --stdin -- sed -u 's/^/got /;/last/q'");
    shell.shows("elected");
    shell.enter("first");
    shell.shows("got first");
    shell.press(CTRL_Z);
    shell.shows("suspending");
    shell.shows("Stopped");
    shell.enter("fg; echo status $?");
    shell.enter("last");
    shell.shows("got last");
    shell.shows("status 0");

    shell.enter(
        "$X -- sh -c 'echo $$ > pid; echo ready; until [ -e go ]; do sleep 0.02; done; touch end'",
    );
    shell.shows("ready");
    shell.press(CTRL_Z);
    shell.shows("Stopped");
    let pid = super::written(&dev.path("pid"));
    poll(TIMEOUT, || {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        // A shell whose child was paused before its `exec` waits in state D.
        let is_paused = status.contains("State:\tT") || status.contains("State:\tD");
        is_paused.then_some(()).ok_or(status)
    });
    create_file(&dev, "go");
    shell.enter("bg");
    await_file(&dev, "end");
}
