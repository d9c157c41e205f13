//! Tests that are skipped, with the reason, where they cannot run.

use super::device::Device;
use super::emulated;
use libtest_mimic::{Completion, Failed, Trial};

/// What a test may answer.
pub(crate) type Outcome = Result<(), Skip>;

/// Why a test cannot run here.
#[derive(Debug)]
pub(crate) struct Skip(pub(crate) String);

/// The list of tests.
pub(crate) struct Tests {
    trials: Vec<Trial>,
    require_gpu: bool,
}

impl Tests {
    pub(crate) const fn new(require_gpu: bool) -> Self {
        Self { trials: Vec::new(), require_gpu }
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
        let runs = !emulated::is_used() || emulated::runs(&name);
        self.trials.push(Trial::ignorable_test(name, move || match Device::get() {
            _ if !runs => Ok(Completion::ignored_with("it needs a GPU")),
            Err(reason) if require_gpu => Err(Failed::from(reason)),
            Err(reason) => Ok(Completion::ignored_with(reason)),
            Ok(device) => match test(device) {
                Ok(()) => Ok(Completion::Completed),
                Err(Skip(reason)) => Ok(Completion::ignored_with(reason)),
            },
        }));
    }

    /// Adds a test that runs in a process of its own, on the emulated driver with these settings.
    pub(crate) fn add_on_emulated(
        &mut self,
        name: &str,
        settings: &[(&'static str, &'static str)],
        test: fn(),
    ) {
        /// Marks that process.
        const MARK: &str = "CLUSTER_TOPK_SETTINGS_ARE_MADE";
        let (own, settings) = (name.to_owned(), settings.to_vec());
        self.trials.push(Trial::ignorable_test(name, move || {
            if std::env::var_os(MARK).is_some() {
                test();
            } else if emulated_driver::library().is_none() {
                return Ok(Completion::ignored_with("it needs the emulated driver"));
            } else {
                let output =
                    emulated::command()?.args(["--exact", &own]).envs(settings).env(MARK, "1").output()?;
                if !output.status.success() {
                    return Err(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into());
                }
            }
            Ok(Completion::Completed)
        }));
    }

    pub(crate) fn into_trials(self) -> Vec<Trial> {
        self.trials
    }
}
