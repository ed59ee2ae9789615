//! Runs the examples of docs/flags.md in their order, and compares their output with the page's.
//!
//! A file is a JSON block after a line with its name. A command is a line that begins with `$ `,
//! and the lines up to the next command are its output. Not here: the programs for the SDKs.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use super::Setup;
use crate::support::TIMEOUT;

const PAGE: &str = include_str!("../../../../docs/flags.md");

/// The HTTP port of `quorate dev` on the page. The test uses a random port instead.
const PAGE_HTTP: &str = "http://127.0.0.1:9181";

/// The user and the host on the page.
const PAGE_USER: &str = "ann@vm";

/// Returns the code blocks of the page, each with the text before it.
fn blocks() -> Vec<(&'static str, &'static str)> {
    let pieces: Vec<&str> = PAGE.split("```").collect();
    pieces.chunks_exact(2).map(|pair| (pair[0], pair[1])).collect()
}

/// Returns the name and the content of a file, if the block is one.
fn file<'a>(before: &'a str, block: &'a str) -> Option<(&'a str, &'a str)> {
    let name = before.trim_end().lines().last()?.strip_prefix('`')?.strip_suffix("`:")?;
    Some((name, block.strip_prefix("json\n")?))
}

/// Returns the commands of a block, each with its output.
fn commands(block: &str) -> impl Iterator<Item = (&str, &str)> {
    block.split("\n$ ").skip(1).map(|example| example.split_once('\n').unwrap_or((example, "")))
}

/// Sends the request of a line `curl -X POST URL -d 'BODY'`, and returns the body of the answer.
/// So the test runs on machines without curl, too.
fn post(address: &str, line: &str) -> String {
    let request = line.strip_prefix(&format!("curl -X POST {PAGE_HTTP}")).expect("a POST");
    let (path, body) = request.split_once(" -d ").expect("a body");
    let body = body.trim_matches('\'');

    let mut stream = TcpStream::connect(address).expect("the node listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    let request = format!(
        "POST {path} HTTP/1.1\r\n\
         Host: {address}\r\n\
         Content-Type: application/x-www-form-urlencoded\r\n\
         Content-Length: {}\r\n\
         Connection: close\r\n\r\n\
         {body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).expect("sent");

    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    answer.split_once("\r\n\r\n").expect("headers").1.to_owned()
}

/// Returns the words of each line, with a placeholder for times. The spaces between the words are
/// dropped, because the width of a column depends on the name of the host.
fn words(output: &str) -> Vec<String> {
    let of_line = |line: &str| {
        let mut words: Vec<&str> = line.split_whitespace().collect();
        if let Some(zone @ 2..) = words.iter().position(|word| *word == "UTC") {
            words[zone - 2] = "DATE";
            words[zone - 1] = "TIME";
        }
        words.join(" ")
    };
    output.lines().map(of_line).collect()
}

#[test]
fn the_examples_of_the_page_print_what_the_page_shows() {
    let setup = Setup::new();
    let user = format!("ann@{}", rustix::system::uname().nodename().to_string_lossy());

    let mut compared = 0;
    for (before, block) in blocks() {
        if let Some((name, content)) = file(before, block) {
            setup.write(name, content);
        }

        for (line, shown) in commands(block) {
            let printed = if line.starts_with("curl ") {
                post(&setup.cluster.http, line)
            } else {
                // A terminal shows both streams, in the order of their writes.
                let output = setup.shell(&format!("exec 2>&1; {line}"));
                String::from_utf8(output.stdout).expect("UTF-8").replace(&user, PAGE_USER)
            };
            assert_eq!(words(&printed), words(shown), "$ {line}\n{printed}");
            compared += 1;
        }
    }

    let on_page = PAGE.lines().filter(|line| line.starts_with("$ ")).count();
    assert!(compared > 0 && compared == on_page, "{compared} of {on_page} commands were run");
}
