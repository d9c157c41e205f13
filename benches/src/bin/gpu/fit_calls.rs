//! The calls whose launches `--fit` times.

use super::arguments::Round;
use super::setting::Setting;
use cluster_topk_benches::fit::{
    self, Coverage, FixedCall, FixedCalls, RandomCall, random_calls, scheduled_calls,
};
use cluster_topk_benches::shape::Shape;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

static NEW_SEED: LazyLock<u64> = LazyLock::new(|| rand::random::<u32>().into());

/// How `--fit` draws its calls if it is given no shapes.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct RandomCalls {
    /// With `--fit`: the seed of the random calls, or of the order of the fixed shapes. By default each run
    /// has another, which its file names.
    #[arg(long, default_value_t = *NEW_SEED, hide_default_value = true, requires = "fit")]
    pub(crate) seed: u64,
    /// With `--fit`: after so many seconds no further random call is begun.
    #[arg(long, default_value_t = 200, requires = "fit")]
    seconds: u64,
    /// With `--fit`: at most so many random calls.
    #[arg(long, requires = "fit")]
    calls: Option<usize>,
    /// With `--fit`: the most keys of a random call.
    #[arg(long, default_value_t = 1 << 25, requires = "fit")]
    most_keys: usize,
    /// With `--fit`: no draw is passed over, so the calls of a seed do not depend on the last fit. For
    /// tests.
    #[arg(long, hide = true, requires = "fit")]
    every_draw: bool,
}

impl RandomCalls {
    /// The arguments with which another process draws the same calls, for the time that is left.
    pub(crate) fn to_go_on_after(self, elapsed: Duration) -> [String; 2] {
        [
            format!("--seed={}", self.seed),
            format!("--seconds={}", self.seconds.saturating_sub(elapsed.as_secs())),
        ]
    }

    /// A round for each call and each of its kinds of lengths.
    pub(crate) fn rounds(self, plain: Setting) -> impl Iterator<Item = Round> {
        let calls: Box<dyn Iterator<Item = RandomCall>> = if self.every_draw {
            Box::new(random_calls(self.seed, self.most_keys))
        } else {
            Box::new(scheduled_calls(self.seed, self.most_keys, Coverage::of(&fit::measurements())))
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

/// The rounds of these calls on one shape. A shape gets all of them before the next, so that a run which is
/// cut short has every kind.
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
    calls.of_each_shape().chunk_by(|a, b| a.lengths == b.lengths).map(round).collect()
}
