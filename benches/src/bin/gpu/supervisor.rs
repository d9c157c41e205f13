//! The supervisor, which lets a run survive faulty kernels.
//!
//! A child process does the measuring. After a wrong result, a driver error, a crash or a hang, the
//! supervisor starts a new child, which continues after the failed launch. `peers/rows.hpp` does the same for
//! the baseline libraries.

use super::arguments::Arguments;
use super::fit_file::FitFile;
use super::progress::{CALL_ENDS, CLOCK_STARTS, EXIT_CODE_REPORTED, FAILED, KERNELS_PREFIX, Step, failure};
use super::suspects::Suspects;
use cluster_topk_benches::programs::STEP_PREFIX;
use cluster_topk_benches::results::Row;
use std::collections::BTreeSet;
use std::error::Error;
use std::io::{self, BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{env, mem, thread};

/// Measures everything that `arguments` asks for, in child processes. Returns an error if any launch failed.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Box<dyn Error>> {
    let mut run = Run {
        file: arguments.fit.clone().map(|path| FitFile::new(path, arguments.seed())),
        time_limit: arguments.launch_time_limit(),
        failures: 0,
        suspects: Suspects::default(),
    };
    let (started, mut first, mut left_out) = (Instant::now(), Step::default(), BTreeSet::new());
    loop {
        let mut command = Command::new(env::current_exe()?);
        command.args(env::args_os().skip(1)).args(arguments.resume_arguments(started.elapsed()));
        command.arg(format!("--from-step={first}"));
        command.args(left_out.iter().map(|kernels| format!("--without={kernels}")));
        let Some(Guilty { step, kernels, has_hung, .. }) = run.child(command)? else { break };
        first = step.after_failure();
        let Some(kernels) = kernels else { continue };
        run.suspects.record_failure(&kernels, has_hung);
        let before = mem::replace(&mut left_out, run.suspects.left_out());
        for kernels in left_out.difference(&before) {
            println!("# skipped: all further launches of {kernels}");
        }
    }
    // If the time has run out during a failure, no process has come back to that call.
    run.file.iter_mut().try_for_each(FitFile::end_call)?;
    match run.failures {
        0 => Ok(()),
        failures => Err(format!("launches that have failed: {failures}").into()),
    }
}

/// The step that a child has begun last, and that gets the blame if it ends there.
struct Guilty {
    step: Step,
    case: String,
    /// None until it is planned.
    kernels: Option<String>,
    has_hung: bool,
}

struct Run {
    file: Option<FitFile>,
    time_limit: Option<Duration>,
    failures: usize,
    suspects: Suspects,
}

impl Run {
    /// Runs a child to its end. None if it has measured all that was left. An error if it has failed outside
    /// any step, for example without a GPU, so that another one would come no further.
    fn child(&mut self, mut command: Command) -> Result<Option<Guilty>, Box<dyn Error>> {
        let (output, writer) = io::pipe()?;
        let mut child = command.stdin(Stdio::piped()).stdout(writer.try_clone()?).stderr(writer).spawn()?;
        // The output ends only once no process can write to it.
        drop(command);
        // The child ends when this closes, which `wait` would do first.
        let _input = child.stdin.take();
        let lines = lines_of(output);

        let mut guilty: Option<Guilty> = None;
        let (mut deadline, mut lengths, mut complaint) = (None::<Instant>, String::new(), String::new());
        let mut has_started = false;
        let has_hung = loop {
            let left = deadline.map_or(Duration::MAX, |at| at.saturating_duration_since(Instant::now()));
            let line = match lines.recv_timeout(left) {
                Ok(line) => line,
                Err(end) => break end == RecvTimeoutError::Timeout,
            };
            self.pass_on(&line, guilty.as_ref(), &complaint)?;
            if line.starts_with(STEP_PREFIX) || line == CALL_ENDS {
                // Kernels that were not loaded have not started the clock, and prove nothing.
                let launch = guilty.take().and_then(|last| last.kernels).filter(|_| has_started);
                launch.iter().for_each(|kernels| self.suspects.record_success(kernels));
                (deadline, has_started, complaint) = (None, false, String::new());
            }
            if let Some((step, case)) = line.strip_prefix(STEP_PREFIX).and_then(|rest| rest.split_once(' ')) {
                guilty =
                    Some(Guilty { step: step.parse()?, case: case.into(), kernels: None, has_hung: false });
            } else if let (Some(kernels), Some(guilty)) = (line.strip_prefix(KERNELS_PREFIX), &mut guilty) {
                guilty.kernels = Some(kernels.into());
            } else if line == CLOCK_STARTS {
                has_started = true;
                deadline = self.time_limit.and_then(|limit| Instant::now().checked_add(limit));
            } else if line == CALL_ENDS {
                self.file.iter_mut().try_for_each(FitFile::end_call)?;
            } else if let Some(name) = line.strip_prefix("# lengths ") {
                lengths = name.into();
            } else if let Some(row) = Row::parse(&line, &lengths) {
                self.file.iter_mut().for_each(|file| file.add(row.clone()));
            } else if !line.is_empty() && !line.starts_with('#') && !line.starts_with("note:") {
                // Where Rust panics, the last line only says how to learn more.
                complaint = line;
            }
        };
        if let (true, Some(guilty), Some(limit)) = (has_hung, &guilty, self.time_limit) {
            child.kill()?;
            // Before the wait, which lasts for as long as the driver cannot stop the kernel.
            let why = format!("no result within {} s", limit.as_secs());
            self.pass_on(&failure(&guilty.case, why), Some(guilty), &complaint)?;
        }
        let status = child.wait()?;
        if status.success() {
            return Ok(None);
        }
        let Some(guilty) = guilty else { return Err(format!("{status} {complaint}").into()) };
        if !has_hung && status.code() != Some(EXIT_CODE_REPORTED) {
            self.pass_on(&failure(&guilty.case, status), Some(&guilty), &complaint)?;
        }
        Ok(Some(Guilty { has_hung, ..guilty }))
    }

    /// Prints a line. If it tells of a failure, it is recorded, and gets the launch's kernels and the child's
    /// last complaint, since a long log loses its middle.
    fn pass_on(&mut self, line: &str, guilty: Option<&Guilty>, complaint: &str) -> io::Result<()> {
        if !(line.starts_with('#') && line.contains(FAILED)) {
            println!("{line}");
            return Ok(());
        }
        let kernels = guilty.and_then(|guilty| guilty.kernels.as_ref()).map(|all| format!("kernels {all}"));
        let parts = [line, &kernels.unwrap_or_default(), complaint];
        let note = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join("; ");
        println!("{note}");
        self.failures += 1;
        self.file.iter_mut().try_for_each(|file| file.note(&note))
    }
}

/// The lines of a child's output, so that they can be waited for with a time limit.
fn lines_of(output: io::PipeReader) -> Receiver<String> {
    let (sender, lines) = mpsc::channel();
    thread::spawn(move || {
        let mut lines = BufReader::new(output).split(b'\n').map_while(Result::ok);
        lines.try_for_each(|line| sender.send(String::from_utf8_lossy_owned(line)))
    });
    lines
}
