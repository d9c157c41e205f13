//! Our benchmark and other libraries' programs, one after the other, and what they took.
//!
//! Every program prints lines of `name,dtype,segments,length,k,distribution,microseconds`, and `# skipped …` for what it leaves out. One
//! that fails costs its own rows and no others. Another build of our benchmark can be such a program: its rows get its name instead of `ours`.

mod line;
mod table;

pub use line::Line;
pub use table::Table;

use crate::results::Row;
use std::io::{BufRead, BufReader, IsTerminal};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

/// A program that measures.
#[derive(Debug)]
pub struct Program {
    /// What the progress line and the notes call it.
    pub name: String,
    /// How to start it; otherwise why it is not there.
    pub command: Result<Command, String>,
}

/// The programs in a folder: all that can be executed, in alphabetical order. `NAME.failed` says why there is no program `NAME`.
///
/// # Errors
///
/// If the folder cannot be read.
pub fn programs(folder: &Path, arguments: &[String]) -> io::Result<Vec<Program>> {
    let mut files =
        fs::read_dir(folder)?.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<Vec<_>>>()?;
    files.sort();
    let mut programs = Vec::new();
    for file in files {
        let name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let command = match file.extension().and_then(|extension| extension.to_str()) {
            Some("failed") => Err(fs::read_to_string(&file)?.trim().to_owned()),
            None | Some("py" | "sh") => {
                // A path without a slash would be looked for elsewhere.
                let mut command = Command::new(fs::canonicalize(&file)?);
                command.args(arguments);
                Ok(command)
            }
            // Libraries that a program loads.
            Some(_) => continue,
        };
        programs.push(Program { name, command });
    }
    Ok(programs)
}

/// What the programs printed.
#[derive(Debug, Default)]
pub struct Measured {
    /// All rows, in the order in which they were printed.
    pub rows: Vec<Row>,
    /// What was left out, and why: the program, and a line for each reason.
    pub notes: Vec<(String, String)>,
}

/// Runs the programs, one after the other, until `limit` has passed, and tells on standard error how far it is. The first one is ours.
#[must_use]
pub fn measure(programs: Vec<Program>, lengths: &str, limit: Duration) -> Measured {
    let started = Instant::now();
    let mut measured = Measured::default();
    for (number, Program { name, command }) in programs.into_iter().enumerate() {
        let before = measured.rows.len();
        let outcome = command.and_then(|mut command| {
            run(&mut command, started + limit, |line| {
                if let Some(mut row) = Row::parse(line, lengths) {
                    if let Some(rest) = row.name.strip_prefix("ours-").filter(|_| number > 0) {
                        row.name = format!("{name}-{rest}");
                    }
                    measured.rows.push(row);
                } else if let Some(note) = line.strip_prefix("# skipped") {
                    measured.notes.push((name.clone(), note.trim_start_matches([':', ' ']).into()));
                }
                if io::stderr().is_terminal() {
                    eprint!("\r{}", progress(&name, started, measured.rows.len() - before));
                }
            })
        });
        if let Err(why) = outcome {
            measured.notes.push((name.clone(), why));
        }
        let start_of_line = if io::stderr().is_terminal() { "\r" } else { "" };
        eprintln!("{start_of_line}{}", progress(&name, started, measured.rows.len() - before));
    }
    measured
}

fn progress(name: &str, started: Instant, rows: usize) -> String {
    format!("{:4} s  {name}: {rows} rows", started.elapsed().as_secs())
}

/// Starts a program and hands on its lines. An error says why it did not come to its end.
fn run(command: &mut Command, until: Instant, mut each: impl FnMut(&str)) -> Result<(), String> {
    let out_of_time = || "out of time; --time-limit gives more".to_owned();
    if Instant::now() >= until {
        return Err(out_of_time());
    }
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.map_err(|error| format!("does not start: {error}"))?;
    let (lines, received) = mpsc::channel();
    let reader = child.stdout.take().map(|out| {
        thread::spawn(move || {
            BufReader::new(out).lines().map_while(Result::ok).try_for_each(|line| lines.send(line))
        })
    });
    let errors = child.stderr.take().map(|errors| thread::spawn(move || io::read_to_string(errors)));
    loop {
        match received.recv_timeout(until.saturating_duration_since(Instant::now())) {
            Ok(line) => each(&line),
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => {
                // It may have ended by itself just now.
                let _ = child.kill();
                let _ = child.wait();
                return Err(out_of_time());
            }
        }
    }
    drop(reader);
    let status = child.wait().map_err(|error| error.to_string())?;
    if status.success() {
        return Ok(());
    }
    let errors = errors.and_then(|errors| errors.join().ok()?.ok()).unwrap_or_default();
    // Where Rust panics, the last lines say how to learn more.
    let reason = errors.trim().lines().rfind(|line| !line.starts_with("note:")).unwrap_or_default();
    Err(format!("{status} {reason}").trim_end().into())
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn programs_end_in_time() {
        let sleeps = || {
            let mut command = Command::new("sh");
            command.args(["-c", "exec sleep 100"]);
            Program { name: "sleeps".into(), command: Ok(command) }
        };
        let measured = measure(vec![sleeps(), sleeps()], "full", Duration::from_millis(100));
        assert_eq!(measured.notes.len(), 2);
        assert!(measured.notes.iter().all(|(_, why)| why.starts_with("out of time")), "{measured:?}");
    }
}
