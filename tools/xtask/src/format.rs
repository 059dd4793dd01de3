//! `xtask format`: checks that the code is formatted, and that rustfmt skips none of it.
//!
//! If rustfmt finds no layout for a part of an expression, it leaves the whole expression as it is
//! and reports success. `cargo fmt --check` accepts any layout there. This task finds such places
//! by experiment: it adds spaces to a copy of each formatted file (`spaces`), and passes the copy
//! through rustfmt. A line that does not return to its original form was skipped.

mod spaces;

use std::io::Write;
use std::num::NonZero;
use std::ops::RangeInclusive;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;
use std::process::Stdio;
use std::thread;

use anyhow::Context;
use anyhow::Result;
use anyhow::anyhow;
use anyhow::ensure;

use crate::repository;

const REMEDY: &str = "split a long string with `\\`, put the arguments of a long macro call on \
                      several lines, or move a comment between operands above the statement";

/// Runs `cargo fmt --all --check`, and then prints the places that rustfmt skips. Fails if there
/// are any.
#[expect(clippy::print_stdout, reason = "the places are its output")]
pub(crate) fn run() -> Result<()> {
    let root = repository::root();
    let status = Command::new("cargo")
        .args(["fmt", "--all", "--check"])
        .current_dir(&root)
        .status()
        .context("run `cargo fmt`")?;
    ensure!(status.success(), "the code is not formatted: run `cargo fmt --all`");

    let mut files = repository::read_texts(&root)?;
    files.retain(|(path, _)| path.ends_with(".rs"));
    files.sort();
    let findings = check_in_parallel(&files)?;
    for finding in &findings {
        println!("{finding}");
    }
    ensure!(findings.is_empty(), "{} findings", findings.len());
    Ok(())
}

/// Like [`check_files`], but with one thread per processor.
fn check_in_parallel(files: &[(String, String)]) -> Result<Vec<String>> {
    let thread_count = thread::available_parallelism().map_or(1, NonZero::get);
    let files_per_thread = files.len().div_ceil(thread_count).max(1);
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for part in files.chunks(files_per_thread) {
            threads.push(scope.spawn(|| check_files(part)));
        }
        let mut findings = Vec::new();
        for thread in threads {
            findings.extend(thread.join().map_err(|_| anyhow!("a thread has panicked"))??);
        }
        Ok(findings)
    })
}

/// Returns a message for each place that rustfmt skips in these files, given as (path, text).
fn check_files(files: &[(String, String)]) -> Result<Vec<String>> {
    let mut findings = Vec::new();
    for (path, text) in files {
        let places = skipped_lines(text).with_context(|| format!("check `{path}`"))?;
        if places.is_empty() {
            continue;
        }
        // `cargo fmt` does not see a file outside the workspace, such as a fuzz target.
        if rustfmt(text)? != *text {
            findings.push(format!("{path}:1: the file is not formatted: run `rustfmt {path}`"));
            continue;
        }
        for lines in places {
            let first = lines.start();
            let last = lines.end();
            findings.push(format!("{path}:{first}: rustfmt gives up until line {last}: {REMEDY}"));
        }
    }
    Ok(findings)
}

/// Returns the ranges of lines that rustfmt skips in a formatted text. The first line is 1.
fn skipped_lines(text: &str) -> Result<Vec<RangeInclusive<usize>>> {
    let restored = rustfmt(&spaces::add(text)?)?;
    let has_same_line_count = restored.lines().count() == text.lines().count();
    let mut ranges: Vec<RangeInclusive<usize>> = Vec::new();
    for (number, (original, restored)) in (1..).zip(text.lines().zip(restored.lines())) {
        if original == restored {
            continue;
        }
        if !has_same_line_count {
            // The lines after the first difference do not correspond to each other.
            let first_difference = number..=number;
            return Ok(vec![first_difference]);
        }
        match ranges.last_mut() {
            Some(range) if range.end() + 1 == number => *range = *range.start()..=number,
            _ => ranges.push(number..=number),
        }
    }
    Ok(ranges)
}

/// Formats a text with the settings of the repository.
fn rustfmt(text: &str) -> Result<String> {
    let mut child = Command::new(rustfmt_program())
        .current_dir(repository::root())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("start rustfmt")?;
    // rustfmt reads all its input before it writes, so a full pipe cannot block both processes.
    let mut input = child.stdin.take().context("open the input of rustfmt")?;
    input.write_all(text.as_bytes()).context("write to rustfmt")?;
    drop(input);
    let output = child.wait_with_output().context("wait for rustfmt")?;
    ensure!(output.status.success(), "rustfmt has failed with {}", output.status);
    String::from_utf8(output.stdout).context("read the output of rustfmt")
}

/// Prefers the rustfmt beside cargo. The one in `PATH` is usually a proxy of rustup, which doubles
/// the time of this task.
fn rustfmt_program() -> PathBuf {
    let beside_cargo = Path::new(env!("CARGO")).with_file_name("rustfmt");
    if beside_cargo.exists() { beside_cargo } else { PathBuf::from("rustfmt") }
}

#[cfg(test)]
mod tests;
