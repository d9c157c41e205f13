//! Generates the calls whose launches `--fit` times, either at random or on fixed shapes.

use super::arguments::Round;
use super::setting::Setting;
use cluster_topk_benches::fit::{
    self, Coverage, FixedCall, FixedCalls, RandomCall, random_calls, scheduled_calls,
};
use cluster_topk_benches::shape::Shape;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

static NEW_SEED: LazyLock<u64> = LazyLock::new(|| rand::random::<u32>().into());

/// The arguments that control the random calls of `--fit`.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct RandomCalls {
    /// With `--fit`: the seed for the random calls, or for the order of the fixed shapes. By default each run
    /// gets a new seed, which is written to its file.
    #[arg(long, default_value_t = *NEW_SEED, hide_default_value = true, requires = "fit")]
    pub(crate) seed: u64,
    /// With `--fit`: start no further random call after this many seconds.
    #[arg(long, default_value_t = 200, requires = "fit")]
    seconds: u64,
    /// With `--fit`: the maximum number of random calls.
    #[arg(long, requires = "fit")]
    calls: Option<usize>,
    /// With `--fit`: the maximum number of keys in a random call.
    #[arg(long, default_value_t = 1 << 25, requires = "fit")]
    most_keys: usize,
    /// With `--fit`: use every random call, so that the calls of a seed do not depend on the last fit. For
    /// tests.
    #[arg(long, hide = true, requires = "fit")]
    every_draw: bool,
}

impl RandomCalls {
    /// Returns the arguments with which a new process generates the same calls, for the remaining time.
    pub(crate) fn resume_arguments(self, elapsed: Duration) -> [String; 2] {
        [
            format!("--seed={}", self.seed),
            format!("--seconds={}", self.seconds.saturating_sub(elapsed.as_secs())),
        ]
    }

    /// Returns one round for each random call and each kind of lengths that it is timed with. `plain`
    /// supplies the rest of the setting.
    pub(crate) fn rounds(self, plain: Setting) -> impl Iterator<Item = Round> {
        let calls: Box<dyn Iterator<Item = RandomCall>> = if self.every_draw {
            Box::new(random_calls(self.seed, self.most_keys))
        } else {
            Box::new(scheduled_calls(self.seed, self.most_keys, Coverage::from_cases(&fit::measurements())))
        };
        let calls = calls.take(self.calls.unwrap_or(usize::MAX));
        let started = Instant::now();
        let in_time = calls.take_while(move |_| started.elapsed() < Duration::from_secs(self.seconds));
        in_time.flat_map(move |call| {
            let RandomCall { shape, contract, outputs, options, .. } = call;
            call.lengths().iter().map(move |&lengths| Round {
                settings: vec![Setting { contract, outputs, options, lengths, is_brief: true, ..plain }],
                shapes: vec![shape],
            })
        })
    }
}

/// Returns the rounds that time `calls` on one shape. A run finishes each shape before the next, so even a
/// run that is cut short has every kind of call.
pub(crate) fn fixed_rounds(calls: FixedCalls, plain: Setting, shape: Shape) -> Vec<Round> {
    let setting = |&FixedCall { contract, outputs, options, lengths }: &FixedCall| Setting {
        contract,
        outputs,
        options,
        lengths,
        ..plain
    };
    let round =
        |calls: &[FixedCall]| Round { settings: calls.iter().map(setting).collect(), shapes: vec![shape] };
    calls.calls_per_shape().chunk_by(|a, b| a.lengths == b.lengths).map(round).collect()
}
