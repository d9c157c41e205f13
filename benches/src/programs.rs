//! Runs our benchmark and the programs that time other libraries, one after another, and collects their
//! output.
//!
//! Every program prints lines of `name,dtype,segments,length,k,distribution,microseconds`, and a line
//! `# skipped …` for each call that it omits. A line `# lengths NAME` applies to the rows that follow. The
//! lines `# version: …` and `# note: …` are kept for the report.
//!
//! A program that fails or hangs does not affect the other programs' rows. Another build of our benchmark can
//! be one of the programs. Its rows then start with its name instead of `ours`.

use crate::results::Row;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, IsTerminal};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

/// The start of the line that our benchmark prints before each step. The step's number and its case follow.
pub const STEP_PREFIX: &str = "# step ";

const OUT_OF_TIME: &str = "out of time; --time-limit gives more";

/// A benchmark program to run.
#[derive(Debug)]
pub struct Program {
    /// The program's name in progress lines and notes.
    pub name: String,
    /// The command that starts the program, or the reason why the program is missing.
    pub command: Result<Command, String>,
}

/// Returns the programs in `folder` in alphabetical order, each set up to run with `arguments`. A program is
/// a file without an extension, or a `.py` or `.sh` script. A file `NAME.failed` says why program `NAME` is
/// missing.
///
/// # Errors
///
/// Fails if the folder cannot be read.
pub fn in_folder(folder: &Path, arguments: &[String]) -> io::Result<Vec<Program>> {
    let mut files =
        fs::read_dir(folder)?.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|file| !file.is_dir());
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

/// The collected output of the programs.
#[derive(Debug, Default)]
pub struct Measured {
    /// All rows, in the order in which they were printed.
    pub rows: Vec<Row>,
    /// The programs' notes on what they skipped and why, each with the program's name.
    pub notes: Vec<(String, String)>,
    /// The notes that count as failures: all notes of our program, and those about a program that did not
    /// finish.
    pub failures: Vec<String>,
    /// The versions of the other libraries.
    pub versions: BTreeSet<String>,
    /// Every line of output, prefixed with its program's name.
    pub log: String,
}

/// Runs `programs` in order within a total time of `limit`, and reports progress on standard error. The first
/// program must be ours. `save` is called with the results so far after each program, and about once a second
/// while a program prints.
pub fn measure(programs: Vec<Program>, limit: Duration, mut save: impl FnMut(&Measured)) -> Measured {
    let (started, count) = (Instant::now(), programs.len() as u32);
    let mut measured = Measured::default();
    for (number, Program { name, command }) in (0..).zip(programs) {
        let (before, mut lengths, mut saved) = (measured.rows.len(), "full".to_owned(), Instant::now());
        // Whatever one program does, each later one has half of an equal share.
        let until = started + (limit - limit / (2 * count) * (count - 1 - number));
        let mut step = None;
        let outcome = command.and_then(|mut command| {
            run(&mut command, until, |line| {
                measured.log += &format!("{name}: {line}\n");
                if let Some(mut row) = Row::parse(line, &lengths) {
                    if let Some(rest) = row.name.strip_prefix("ours-").filter(|_| number > 0) {
                        row.name = format!("{name}-{rest}");
                    }
                    measured.rows.push(row);
                } else if let Some(name) = line.strip_prefix("# lengths ") {
                    lengths = name.into();
                } else if let Some((_, case)) =
                    line.strip_prefix(STEP_PREFIX).and_then(|rest| rest.split_once(' '))
                {
                    step = Some(case.to_owned());
                } else if let Some(version) = line.strip_prefix("# version: ") {
                    measured.versions.insert(version.into());
                } else if let Some(note) =
                    line.strip_prefix("# skipped").or_else(|| line.strip_prefix("# note"))
                {
                    // The note of a whole program begins with a colon, that of a row with its name.
                    let is_failure = line.starts_with("# skipped:") || number == 0;
                    let note = note.trim_start_matches([':', ' ']);
                    measured.failures.extend(is_failure.then(|| format!("{name}: {note}")));
                    measured.notes.push((name.clone(), note.into()));
                }
                if saved.elapsed().as_secs() > 0 {
                    save(&measured);
                    saved = Instant::now();
                }
                if io::stderr().is_terminal() {
                    eprint!("\r{}", progress(&name, started, measured.rows.len() - before));
                }
            })
        });
        if let Err(mut why) = outcome {
            why.extend(step.filter(|_| why == OUT_OF_TIME).map(|case| format!("; it was in {case}")));
            measured.failures.push(format!("{name}: {why}"));
            measured.notes.push((name.clone(), why));
        }
        save(&measured);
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
    if Instant::now() >= until {
        return Err(OUT_OF_TIME.into());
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
                return Err(OUT_OF_TIME.into());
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
    fn a_program_that_hangs_leaves_time_for_the_next() {
        let program = |name: &str, script: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            Program { name: name.into(), command: Ok(command) }
        };
        let quick = program("quick", "echo '# lengths short'; echo a-keys-nondet,f32,1,9,1,normal,2.0");
        let mut saved = Vec::new();
        let measured =
            measure(vec![program("hangs", "exec sleep 100"), quick], Duration::from_secs(4), |so_far| {
                saved.push(so_far.rows.len())
            });
        assert_eq!(measured.failures, ["hangs: out of time; --time-limit gives more"]);
        assert_eq!((saved, &*measured.rows[0].lengths), (vec![0, 1], "short"));
    }
}
