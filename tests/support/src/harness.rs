//! Runs a request and checks its result in one step, and shrinks a failing input.

use crate::check::{Mismatch, check, check_inputs};
use crate::key::TestKey;
use crate::layout::Layout;
use crate::request::{Form, IndexMap, Number, Options, Request};
use crate::runner::{Inputs, Outputs, Runner, values_for};
use cluster_topk::Error;

/// The result of a call that passed the checks.
#[derive(Debug)]
pub struct Answer<K> {
    /// The indices of each segment's selected items, in output order.
    pub selected: Vec<Vec<usize>>,
    /// The output buffers after the call.
    pub out: Outputs<K>,
}

/// The reason why a checked call failed.
#[derive(Debug)]
pub enum Failure {
    /// The library rejected the call.
    Refused(Error),
    /// The call succeeded, but its result is wrong.
    Wrong(Mismatch),
}

impl core::fmt::Display for Failure {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Refused(error) => write!(f, "refused: {error}"),
            Self::Wrong(mismatch) => mismatch.fmt(f),
        }
    }
}

/// [`Runner::run`] as a trait object, for one key type.
pub type Run<'r, K> = &'r dyn Fn(&Request, Inputs<'_, K>, &mut Outputs<K>) -> Result<(), Error>;

/// The outputs of a request over `keys` keys before the call, with a few slots to spare behind them.
fn canaries_for<K: TestKey>(request: &Request, keys: usize) -> Outputs<K> {
    let spare = request.seed as usize % 5;
    Outputs::canaries(request, Layout::of(request, keys).elements + spare)
}

/// Runs a request and returns its outputs without checking them.
///
/// # Panics
///
/// Panics if the library rejects the call.
pub fn run_unchecked<K: TestKey>(runner: &impl Runner, request: &Request, keys: &[K]) -> Outputs<K> {
    let mut out = canaries_for(request, keys.len());
    let values = &values_for(request, keys.len());
    runner.run(request, Inputs { keys, values }, &mut out).expect("the request is in order");
    out
}

/// Runs a request and checks its result.
///
/// # Errors
///
/// Returns a [`Failure`] if the call is rejected or its result is wrong.
pub fn try_run<K: TestKey>(
    runner: &impl Runner,
    request: &Request,
    keys: &[K],
) -> Result<Answer<K>, Failure> {
    K::try_run(&|request, inputs, out| runner.run(request, inputs, out), request, keys)
}

/// Implements [`try_run`]. It is called through [`TestKey`], so that it is compiled only once per key type.
pub(crate) fn try_run_by<K: TestKey>(
    run: Run<'_, K>,
    request: &Request,
    keys: &[K],
) -> Result<Answer<K>, Failure> {
    let mut out = canaries_for(request, keys.len());
    let (read, values) = (keys.to_vec(), values_for(request, keys.len()));
    run(request, Inputs { keys: &read, values: &values }, &mut out).map_err(Failure::Refused)?;
    check_inputs(request, keys, &read).map_err(Failure::Wrong)?;
    let selected = check(request, keys, &out).map_err(Failure::Wrong)?;
    Ok(Answer { selected, out })
}

/// Runs a request and checks its result.
///
/// # Panics
///
/// Panics if the call is rejected or its result is wrong. The message includes a [shrunk](shrink) input, if
/// there is one.
#[track_caller]
pub fn run<K: TestKey>(runner: &impl Runner, request: &Request, keys: &[K]) -> Answer<K> {
    match try_run(runner, request, keys) {
        Ok(answer) => answer,
        Err(failure) => {
            let small = shrink(runner, request, keys).map(|(request, keys, mismatch)| {
                let bits: Vec<String> = keys.iter().map(|key| format!("{:#x}", key.bits())).collect();
                format!("\nsmallest: {mismatch}\n  k = {}, keys [{}]", request.k.get(0), bits.join(", "))
            });
            panic!("{} keys: {failure}{}", K::NAME, small.unwrap_or_default())
        }
    }
}

/// Reduces an input that gives a wrong result. It isolates the failing segment, and then removes keys and
/// lowers `k` for as long as the result stays wrong.
///
/// Returns `None` if the call is rejected, or if the fault disappears without the other segments, the mask or
/// the index map.
pub fn shrink<K: TestKey>(
    runner: &impl Runner,
    request: &Request,
    keys: &[K],
) -> Option<(Request, Vec<K>, Mismatch)> {
    K::shrink(&|request, inputs, out| runner.run(request, inputs, out), request, keys)
}

/// Implements [`shrink`]. It is called through [`TestKey`], so that it is compiled only once per key type.
pub(crate) fn shrink_by<K: TestKey>(
    run: Run<'_, K>,
    request: &Request,
    keys: &[K],
) -> Option<(Request, Vec<K>, Mismatch)> {
    let wrong = |request: &Request, keys: &[K]| match try_run_by(run, request, keys) {
        Err(Failure::Wrong(mismatch)) => Some(mismatch),
        _ => None,
    };
    let first = wrong(request, keys)?;
    let layout = Layout::of(request, keys.len());
    let segment = layout.segments.get(first.segment)?;
    let mut small = layout.keys_of(first.segment, keys);
    let mut alone = Request {
        form: Form::Single,
        row_starts: None,
        stride: 1,
        k: Number::plain(segment.k),
        output_pitch: None,
        options: Options { keys_pitch: None, mask: None, ..request.options },
        index_map: IndexMap::NONE,
        ..request.clone()
    };
    let mut mismatch = wrong(&alone, &small)?;
    // Drop runs of keys, half of them first, one at a time in the end; then lower k.
    let mut run = small.len() / 2;
    while run > 0 {
        let mut at = 0;
        while at < small.len() {
            let mut fewer = small.clone();
            fewer.drain(at..(at + run).min(small.len()));
            match wrong(&alone, &fewer) {
                Some(still) => (small, mismatch) = (fewer, still),
                None => at += run,
            }
        }
        run /= 2;
    }
    while let Some(lower) = alone.k.get(0).checked_sub(1) {
        let less = Request { k: Number::plain(lower), ..alone.clone() };
        let Some(still) = wrong(&less, &small) else { break };
        (alone, mismatch) = (less, still);
    }
    Some((alone, small, mismatch))
}
