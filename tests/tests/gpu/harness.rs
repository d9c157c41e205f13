//! The test harness. It registers the tests, and decides whether each is run, rehearsed, or skipped with a
//! reason. On the emulated driver, it runs each test in a separate process.

use super::device::Device;
use super::emulated;
use super::sanitizers::FOR_RACECHECK;
use cluster_topk_tests::runner::gpu::is_rehearsal;
use libtest_mimic::{Completion, Failed, Trial};
use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::process::Command;
use std::sync::Once;

/// The result of a test, or of a precondition, that may ask to skip the test.
pub(crate) type Outcome = Result<(), Skip>;

/// The reason why a test cannot run on this device.
#[derive(Debug)]
pub(crate) struct Skip(pub(crate) String);

/// The registry of all tests in this program.
#[derive(Default)]
pub(crate) struct Tests(Vec<Test>);

/// A test, and how it is treated on the emulated driver. By default, it runs its kernels there in every test
/// run.
pub(crate) struct Test {
    name: String,
    body: Body,
    time: Time,
    is_rehearsed: bool,
    /// The reason why the test cannot run on the emulated driver, if there is one.
    obstacle: Option<&'static str>,
}

enum Body {
    OnDevice(Box<dyn Fn(&'static Device) -> Outcome + Send + Sync>),
    OnEmulated(Settings, Box<dyn Fn() + Send>),
}

/// Environment variables for the emulated driver, as `(name, value)`.
type Settings = Vec<(&'static str, &'static str)>;

/// How long a test takes on the emulated driver.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Time {
    Short,
    Long,
    Lengthy,
}

/// The command-line options that this program adds to those of libtest.
#[derive(Clone, Copy)]
pub(crate) struct Options {
    pub(crate) require_gpu: bool,
    pub(crate) only_lengthy: bool,
}

impl Tests {
    /// Adds a test that runs on the shared device.
    pub(crate) fn add(
        &mut self,
        name: impl Into<String>,
        test: impl Fn(&'static Device) + Send + Sync + 'static,
    ) -> &mut Test {
        self.add_skippable(name, move |device| {
            test(device);
            Ok(())
        })
    }

    /// Adds a test that runs on the shared device, and may skip itself if the device lacks a feature.
    pub(crate) fn add_skippable(
        &mut self,
        name: impl Into<String>,
        test: impl Fn(&'static Device) -> Outcome + Send + Sync + 'static,
    ) -> &mut Test {
        self.push(name.into(), Body::OnDevice(Box::new(test)))
    }

    /// Adds a test that always runs on the emulated driver, in a separate process with the environment
    /// variables `settings`.
    pub(crate) fn add_on_emulated(
        &mut self,
        name: &str,
        settings: &[(&'static str, &'static str)],
        test: impl Fn() + Send + 'static,
    ) -> &mut Test {
        self.push(name.into(), Body::OnEmulated(settings.to_vec(), Box::new(test)))
    }

    fn push(&mut self, name: String, body: Body) -> &mut Test {
        self.0.push_mut(Test { name, body, time: Time::Short, is_rehearsed: false, obstacle: None })
    }

    /// Converts the tests to libtest-mimic trials. It adds a trial that checks that every name in
    /// [`FOR_RACECHECK`] is a test.
    pub(crate) fn into_trials(self, options: Options) -> Vec<Trial> {
        let is_unknown = |name: &&&str| self.0.iter().all(|test| test.name != **name);
        let unknown = Vec::from_iter(FOR_RACECHECK.iter().filter(is_unknown));
        let chosen = self.0.into_iter().filter(|test| test.time == Time::Lengthy || !options.only_lengthy);
        let mut trials = Vec::from_iter(chosen.map(|test| test.into_trial(options)));
        trials.push(Trial::test("emulated::the_list_for_racecheck_names_tests", move || {
            if unknown.is_empty() { Ok(()) } else { Err(format!("no test is named {unknown:?}").into()) }
        }));
        trials
    }
}

impl Test {
    /// Marks the test as ignored on the emulated driver, so that it runs there only with `--ignored` or
    /// `--include-ignored`.
    pub(crate) fn long(&mut self) -> &mut Self {
        self.long_if(true)
    }

    /// Marks the test as [long](Self::long) if `is_long` is set. It is for a set of similar tests, of which
    /// one should always run.
    pub(crate) fn long_if(&mut self, is_long: bool) -> &mut Self {
        self.time = self.time.max(if is_long { Time::Long } else { Time::Short });
        self
    }

    /// Marks the test as too slow even for `--ignored`. On the emulated driver, only `--lengthy` runs it.
    pub(crate) fn lengthy(&mut self) -> &mut Self {
        self.time = Time::Lengthy;
        self
    }

    /// Marks the test as too large to emulate, so that the emulated driver only [rehearses](is_rehearsal) it,
    /// under the name `rehearsal::NAME`. The test also counts as long.
    pub(crate) fn rehearsed(&mut self) -> &mut Self {
        self.is_rehearsed = true;
        self.long()
    }

    /// Skips the test on the emulated driver, and reports `reason`.
    pub(crate) fn needs_a_gpu(&mut self, reason: &'static str) -> &mut Self {
        self.obstacle = Some(reason);
        self
    }

    fn into_trial(self, options: Options) -> Trial {
        let Self { name, body, time, is_rehearsed, obstacle } = self;
        let test = match body {
            Body::OnDevice(test) => test,
            Body::OnEmulated(settings, test) => return on_emulated(name, time, settings, test),
        };
        let is_put_off = time == Time::Lengthy && !options.only_lengthy && !is_apart();
        let obstacle = if is_put_off { Some("`--lengthy` runs it") } else { obstacle };
        let obstacle = obstacle.filter(|_| emulated::is_used());
        let is_ignored = emulated::is_used() && obstacle.is_none() && time != Time::Short;
        let name = if is_rehearsed && emulated::is_used() { format!("rehearsal::{name}") } else { name };
        let trial = Trial::ignorable_test(name.clone(), move || match Device::get() {
            _ if let Some(reason) = obstacle => Ok(Completion::ignored_with(reason)),
            _ if spawns_process_per_test() => {
                let mut command = emulated::command()?;
                if is_rehearsed {
                    emulated::rehearse(&mut command);
                }
                run_apart(&name, &mut command)
            }
            _ if is_rehearsal() && !emulated::is_used() => {
                Err(Failed::from("a GPU's tests are no rehearsal"))
            }
            _ if !is_main_thread() => Err(Failed::from("tests that share a process must run in turn")),
            Err(reason) if options.require_gpu => Err(Failed::from(reason)),
            Err(reason) => Ok(Completion::ignored_with(reason)),
            Ok(device) => match quietly(|| test(device))? {
                Ok(()) if emulated::has_left_out_checks() => {
                    Ok(Completion::ignored_with("its calls were launched, but only a GPU has their answers"))
                }
                Ok(()) => Ok(Completion::Completed),
                Err(Skip(reason)) => Ok(Completion::ignored_with(reason)),
            },
        });
        trial.with_ignored_flag(is_ignored)
    }
}

fn on_emulated(name: String, time: Time, settings: Settings, test: Box<dyn Fn() + Send>) -> Trial {
    let trial = Trial::ignorable_test(name.clone(), move || {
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
            run_apart(&name, command.envs(settings))
        }
    });
    // A run as another GPU would only repeat it.
    let is_other_gpu = std::env::var_os("EMULATED_GPU").is_some();
    trial.with_ignored_flag(is_other_gpu || time != Time::Short)
}

/// Marks the process of a single test.
const APART: &str = "CLUSTER_TOPK_SETTINGS_ARE_MADE";

fn is_apart() -> bool {
    std::env::var_os(APART).is_some()
}

/// Returns whether this process only starts a child process for each test. Only then may tests run in
/// parallel. Within one process they would share a stream, which some of them capture, and some of them
/// change the environment.
pub(crate) fn spawns_process_per_test() -> bool {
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

/// Runs `test`, and catches any panic without printing it. The error holds the panic's location and its
/// [abridged] message.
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
