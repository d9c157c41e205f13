//! Tests that are skipped, with the reason, where they cannot run.

use super::device::Device;
use super::emulated;
use cluster_topk_tests::runner::gpu::is_rehearsal;
use libtest_mimic::{Completion, Failed, Trial};
use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::process::Command;
use std::sync::Once;

/// What a test may answer.
pub(crate) type Outcome = Result<(), Skip>;

/// Why a test cannot run here.
#[derive(Debug)]
pub(crate) struct Skip(pub(crate) String);

/// The list of tests.
pub(crate) struct Tests {
    trials: Vec<Trial>,
    require_gpu: bool,
    /// Whether the emulated driver runs its lengthy tests.
    has_time: bool,
}

impl Tests {
    pub(crate) const fn new(require_gpu: bool, has_time: bool) -> Self {
        Self { trials: Vec::new(), require_gpu, has_time }
    }

    /// Adds a test that takes the device.
    pub(crate) fn add(
        &mut self,
        name: impl Into<String>,
        test: impl Fn(&'static Device) + Send + Sync + 'static,
    ) {
        self.add_skippable(name, move |device| {
            test(device);
            Ok(())
        });
    }

    /// Adds a test that takes the device and may find that it lacks something.
    pub(crate) fn add_skippable(
        &mut self,
        name: impl Into<String>,
        test: impl Fn(&'static Device) -> Outcome + Send + Sync + 'static,
    ) {
        let (name, require_gpu) = (name.into(), self.require_gpu);
        let (own, is_too_large) = (name.clone(), emulated::is_too_large(&name));
        let is_put_off = emulated::is_lengthy(&name) && !self.has_time && !is_apart();
        let obstacle = if is_put_off { Some("`--lengthy` runs it") } else { emulated::obstacle(&name) };
        let obstacle = obstacle.filter(|_| emulated::is_used());
        let is_long = emulated::is_used() && obstacle.is_none() && (is_too_large || emulated::is_long(&name));
        let trial = Trial::ignorable_test(name, move || match Device::get() {
            _ if let Some(reason) = obstacle => Ok(Completion::ignored_with(reason)),
            _ if runs_tests_apart() => {
                let mut command = emulated::command()?;
                if is_too_large {
                    emulated::rehearse(&mut command);
                }
                run_apart(&own, &mut command)
            }
            _ if is_rehearsal() && !emulated::is_used() => {
                Err(Failed::from("a GPU's tests are no rehearsal"))
            }
            _ if !is_main_thread() => Err(Failed::from("tests that share a process must run in turn")),
            Err(reason) if require_gpu => Err(Failed::from(reason)),
            Err(reason) => Ok(Completion::ignored_with(reason)),
            Ok(device) => match quietly(|| test(device))? {
                Ok(()) => Ok(Completion::Completed),
                Err(Skip(reason)) => Ok(Completion::ignored_with(reason)),
            },
        });
        self.trials.push(trial.with_ignored_flag(is_long));
    }

    /// Adds a test that runs in a process of its own, on the emulated driver with these settings.
    pub(crate) fn add_on_emulated(
        &mut self,
        name: &str,
        settings: &[(&'static str, &'static str)],
        test: impl Fn() + Send + 'static,
    ) {
        let (own, settings) = (name.to_owned(), settings.to_vec());
        let trial = Trial::ignorable_test(name, move || {
            if is_apart() {
                Ok(quietly(test).map(|()| Completion::Completed)?)
            } else if !emulated_driver::is_available() {
                // A gathered program, which is there to test a real GPU.
                Ok(Completion::ignored_with("it needs the emulated driver"))
            } else {
                // It is written for the GPU of its settings, whichever one the environment describes.
                let mut command = emulated::command()?;
                for variable in emulated::GPU_VARIABLES {
                    command.env_remove(variable);
                }
                run_apart(&own, command.envs(settings.iter().copied()))
            }
        });
        // A run as another GPU would only repeat it.
        let is_other_gpu = std::env::var_os("EMULATED_GPU").is_some();
        self.trials.push(trial.with_ignored_flag(is_other_gpu || emulated::is_long(name)));
    }

    /// The tests, and one which checks that the lists of [`emulated`] name them.
    pub(crate) fn into_trials(mut self) -> Vec<Trial> {
        let unknown = emulated::unknown_names(&Vec::from_iter(self.trials.iter().map(Trial::name)));
        self.trials.push(Trial::test("emulated::the_lists_name_tests", move || {
            if unknown.is_empty() { Ok(()) } else { Err(format!("no test is named by {unknown:?}").into()) }
        }));
        self.trials
    }
}

/// Marks the process of a single test.
const APART: &str = "CLUSTER_TOPK_SETTINGS_ARE_MADE";

fn is_apart() -> bool {
    std::env::var_os(APART).is_some()
}

/// Whether this process only starts others, one for each test. Only then may tests run side by side. Within a
/// process they share a stream, which some capture, and some change the environment.
pub(crate) fn runs_tests_apart() -> bool {
    emulated::is_used() && !is_apart()
}

/// libtest-mimic runs tests there only if it runs them one after the other.
fn is_main_thread() -> bool {
    std::thread::current().name() == Some("main")
}

/// Runs a test in a process of its own. The emulated driver keeps one core busy, and so several tests run
/// side by side.
fn run_apart(name: &str, command: &mut Command) -> Result<Completion, Failed> {
    let output = command.args(["--include-ignored", "--exact", name]).env(APART, "1").output()?;
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    match text.lines().find_map(|line| line.split_once("ignored (")) {
        _ if !output.status.success() => Err(text.into()),
        Some((_, reason)) => Ok(Completion::ignored_with(reason.trim_end_matches(')'))),
        None => Ok(Completion::Completed),
    }
}

/// Runs `test`. If it panics, that prints nothing, and the error is its place and its [abridged] message.
pub(crate) fn quietly<R>(test: impl FnOnce() -> R) -> Result<R, String> {
    thread_local! {
        /// The last panic, while this function runs on the thread.
        static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
    }
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            PANIC.with_borrow_mut(|last| match last {
                Some(last) => *last = abridged(&info.to_string()),
                None => usual(info),
            });
        }));
    });
    let outer = PANIC.replace(Some(String::new()));
    let result = panic::catch_unwind(AssertUnwindSafe(test));
    let message = PANIC.replace(outer).unwrap_or_default();
    result.map_err(|_| message)
}

/// `text` with only the first elements of each list in brackets. Cases hold megabytes of keys.
fn abridged(text: &str) -> String {
    const SHOWN: usize = 16;
    if text.contains('…') {
        return text.into();
    }
    // The elements so far of each list that is open.
    let (mut short, mut open) = (String::new(), Vec::<usize>::new());
    for character in text.chars() {
        match (character, open.last_mut()) {
            (',', Some(elements)) => *elements += 1,
            (']', _) => {
                let elements = open.pop().unwrap_or(0);
                if elements > SHOWN && open.iter().all(|&outer| outer <= SHOWN) {
                    short += &format!(", … {elements} in all");
                }
            }
            _ => {}
        }
        short.extend(open.iter().all(|&elements| elements <= SHOWN).then_some(character));
        open.extend((character == '[').then_some(1));
    }
    short
}
