//! The program: reads the command line, runs the command, and returns its exit code.

use std::{env, ffi::OsString, io::Write, process::ExitCode};

use clap::FromArgMatches;
use quorate_server::cli::{self, Cli, exit::Failure, help, output::Format};

/// Commands are allocated by the network threads and freed by the state machine's thread. The C
/// library's allocator takes a fifth of a busy server's time for that, this one a third of it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let matches = help::command().try_get_matches();
    let cli = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(error) if error.use_stderr() && wants_json(env::args_os()) => {
            let text = error.to_string();
            let first = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
            return report(&Failure::usage(first), Format::Json);
        }
        Err(error) => error.exit(),
    };

    let format = cli.globals.output;
    match cli::run(cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => report(&failure, format),
    }
}

/// Prints a failure to standard error, and returns its exit code.
fn report(failure: &Failure, format: Format) -> ExitCode {
    // If standard error is closed, the exit code still says what happened.
    let _ = writeln!(std::io::stderr(), "{}", failure.to_text(format));
    failure.exit.into()
}

/// Whether an invalid command line asks for JSON. It can't be parsed, so its arguments are
/// searched.
fn wants_json(arguments: impl Iterator<Item = OsString>) -> bool {
    let arguments: Vec<OsString> = arguments.take_while(|argument| argument != "--").collect();
    let joined = ["-ojson", "-o=json", "--output=json"];
    arguments.iter().any(|argument| joined.iter().any(|known| argument == known))
        || arguments
            .windows(2)
            .any(|pair| (pair[0] == "-o" || pair[0] == "--output") && pair[1] == "json")
}
