//! Tests commands on a terminal: keys, job control, and which process can read afterwards. An
//! interactive shell runs under `script`, which provides a terminal.

use std::{
    fs,
    io::{Read, Write},
    process::{Child, ChildStdin, Command, Stdio},
    sync::{Arc, Mutex},
    time::Instant,
};

use super::{Setup, wait_for_exit};
use crate::{
    dev::BINARY,
    support::{TIMEOUT, wait},
};

const CTRL_C: &str = "\x03";
const CTRL_Z: &str = "\x1a";
const PROMPT: &str = "shell> ";

/// An interactive shell that is killed when this value is dropped.
struct Shell {
    script: Child,
    keyboard: ChildStdin,
    screen: Arc<Mutex<String>>,
}

impl Shell {
    fn start(setup: &Setup) -> Self {
        let mut command = Command::new("script");
        // With `exec`, bash is the child of `script`, where `lends_terminal` looks for it. Nothing
        // depends on the shell, the terminal type or the ignored signals of the process that runs
        // the tests.
        let shell = format!("exec env --default-signal PS1='{PROMPT}' bash --norc --noprofile -i");
        command.args(["--quiet", "--flush", "--command", &shell, "/dev/null"]);
        command.env("SHELL", "/bin/sh").env("TERM", "dumb").env("HISTFILE", "");
        command
            .env("QUORATE_ENDPOINTS", &setup.cluster.endpoints)
            .env("QUORATE", BINARY)
            .env_remove("QUORATE_AUTH");

        let mut script = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("`script` of util-linux is there");
        let keyboard = script.stdin.take().expect("piped");
        let mut output = script.stdout.take().expect("piped");
        let screen = Arc::new(Mutex::new(String::new()));
        let written_screen = screen.clone();

        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = output.read(&mut buffer) {
                written_screen
                    .lock()
                    .expect("whole")
                    .push_str(&String::from_utf8_lossy(&buffer[..length]));
            }
        });

        Self { script, keyboard, screen }
    }

    fn press(&mut self, keys: &str) {
        self.keyboard
            .write_all(keys.as_bytes())
            .and_then(|()| self.keyboard.flush())
            .expect("the shell runs");
    }

    /// Types a line for the program that is reading from the terminal.
    fn answer(&mut self, line: &str) {
        self.press(&format!("{line}\n"));
    }

    /// Types a command after the shell has shown its prompt, because keys can be lost while the
    /// shell takes back the terminal. The line itself must not contain the text that the command
    /// prints, since the terminal shows both.
    fn command(&mut self, line: &str) {
        self.shows(PROMPT);
        self.answer(line);
    }

    /// Waits until a text is shown, and ignores everything up to there from now on.
    fn shows(&self, text: &str) {
        let is_shown = || {
            let mut screen = self.screen.lock().expect("whole");
            let end = screen.find(text).map(|at| at + text.len());
            end.map(|end| drop(screen.drain(..end))).is_some()
        };
        let deadline = Instant::now() + TIMEOUT;
        while !is_shown() {
            assert!(
                Instant::now() < deadline,
                "{text:?} is not shown: {:?}",
                self.screen.lock().expect("whole")
            );
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }

    /// Waits until a job is in the foreground. The shell shows the job's command earlier, and a key
    /// would be lost then.
    fn lends_terminal(&self) {
        let script = self.script.id();
        let shell =
            fs::read_to_string(format!("/proc/{script}/task/{script}/children")).expect("it runs");
        wait("a job has the terminal", || {
            let stat =
                fs::read_to_string(format!("/proc/{}/stat", shell.trim())).expect("the shell runs");
            assert!(stat.contains("(bash)"), "the child of `script` is not the shell: {stat}");
            let fields: Vec<_> = stat.rsplit(") ").next().expect("a name").split(' ').collect();
            // The process group of the shell, and the one in the foreground.
            fields[2] != fields[5]
        });
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}

/// Returns a command that prints a text and then waits. `echo` followed by `sleep` has a race: if
/// SIGINT arrives while `sh` is starting `sleep`, `sh` handles it only after `sleep` has ended.
fn print_and_wait(setup: &Setup, text: &str) -> String {
    let file = setup.file("printed");
    fs::write(&file, format!("{text}\n")).expect("writable");
    format!("tail -f {}", file.display())
}

#[test]
fn ctrl_z_stops_the_job_and_fg_continues_it() {
    let setup = Setup::new(&["--nodes", "1"]);
    let mut shell = Shell::start(&setup);

    // Once alone, and once with input from a pipe.
    for prefix in ["", "echo | "] {
        shell.command(&format!(
            "{prefix}$QUORATE lock run a -- {}",
            print_and_wait(&setup, "ready")
        ));
        shell.shows("ready");
        shell.press(CTRL_Z);
        shell.shows("Stopped");
        shell.command("echo pro''mpt");
        shell.shows("prompt");
        shell.command("fg");
        shell.lends_terminal();
        shell.press(CTRL_C);
        shell.command("echo code=$?");
        shell.shows("code=130");
    }

    // The job is stopped for longer than its session timeout. Its command must be killed before
    // another client gets the lock.
    let pid = setup.file("pid").display().to_string();
    let next = setup.file("next").display().to_string();
    shell.command(&format!(
        "$QUORATE lock run a --ttl 2s -- sh -c 'echo $$ > {pid}; exec sleep 600'"
    ));
    let command: i32 = setup.written("pid").parse().expect("a pid");

    shell.press(CTRL_Z);
    shell.shows("Stopped");
    let look = format!("if [ -d /proc/{command} ]; then echo both; else echo alone; fi > {next}");
    assert_eq!(setup.code(&["lock", "run", "a", "--", "sh", "-c", &look]), Some(0));
    assert_eq!(setup.text("next"), "alone");

    wait_for_exit(command);
    shell.command("fg");
    shell.shows("the command is killed");
    shell.command("echo code=$?");
    shell.shows("code=137");
}

#[test]
fn a_script_can_ask_and_be_interrupted_after_a_command() {
    let setup = Setup::new(&["--nodes", "1"]);
    let script = |name: &str, text: &str| {
        fs::write(setup.file(name), text).expect("writable");
        format!("sh {}", setup.file(name).display())
    };

    let mut shell = Shell::start(&setup);
    shell.command(&script(
        "ask",
        "$QUORATE lock run a -- true\nprintf 'go on? '; read x; echo \"answer: $x\"\n",
    ));
    shell.shows("go on? ");
    shell.answer("yes");
    shell.shows("answer: yes");

    // The shell also gets the terminal back after a command that can't be executed, or that was
    // killed.
    let killed =
        "$QUORATE lock run a -- /no/such/command\n$QUORATE lock run a -- sh -c 'kill -9 $$'\n";
    let waiting = print_and_wait(&setup, "waiting");
    shell.command(&script("interrupt", &format!("{killed}{waiting}; echo not interrupted\n")));
    shell.shows("waiting");
    shell.press(CTRL_C);
    shell.command("echo code=$?");
    shell.shows("code=130");
}

#[test]
fn a_command_and_its_neighbours_can_read_from_the_terminal() {
    let setup = Setup::new(&["--nodes", "1"]);
    let mut shell = Shell::start(&setup);
    let asks = "sh -c 'printf \"name\"\"? \"; read x; echo \"hello $x\"'";

    // Alone, in a script, and with input from a pipe.
    for line in [
        format!("$QUORATE lock run a -- {asks}"),
        format!(
            "sh -c \"\\$QUORATE lock run a -- {}; true\"",
            asks.replace('"', "\\\"").replace('$', "\\$")
        ),
        format!("echo | $QUORATE lock run a -- {}", asks.replace("read x", "read x < /dev/tty")),
    ] {
        shell.command(&line);
        shell.shows("name? ");
        shell.answer("ann");
        shell.shows("hello ann");
    }

    // A pager that reads keys while the command runs.
    let pager = "sh -c 'read line; printf \"$line\"\"? \"; read x < /dev/tty; echo \"pager: $x\"; \
                 kill $(cat $PID_FILE)'";
    let pid = setup.file("pid").display().to_string();
    shell.command(&format!("export PID_FILE={pid}"));
    shell.command(&format!(
        "$QUORATE lock run a -- sh -c 'echo $$ > {pid}; echo more; exec sleep 600' | {pager}"
    ));
    shell.shows("more? ");
    shell.answer("q");
    shell.shows("pager: q");
    shell.command("echo pro''mpt");
    shell.shows("prompt");
    wait("the lock is free", || {
        setup.cluster.json(&["lock", "show", "a"]) == serde_json::json!([])
    });
}
