//! Simulated kernel times, which let a test control what code that times graphs will measure.
//!
//! The environment variable `EMULATED_TIMES` holds entries `NAME=A:B:…`, separated by spaces. A kernel launch
//! in a graph uses the first entry that matches it. It takes `A` microseconds the first time that the graph
//! is launched and `B` the second time, and the last value repeats. While the variable is set, launching a
//! graph only advances the clock, and runs nothing.
//!
//! | name | matches |
//! | --- | --- |
//! | `KERNEL/WIDTH` | launches of that kernel with `WIDTH` blocks per cluster |
//! | `KERNEL/WIDTH/BLOCKS` | such launches with `BLOCKS` blocks in total |
//! | `repeated` | a launch with the same parameter as the previous one, which would find its keys in the cache |
//! | `*` | every launch |

use crate::launch::Launch;
use crate::stream::Op;

/// Returns how many microseconds a graph takes that was launched `earlier_launches` times before, or `None`
/// if `EMULATED_TIMES` is not set.
pub(crate) fn graph_duration(ops: &[Op], earlier_launches: usize) -> Option<f32> {
    let entries = std::env::var("EMULATED_TIMES").ok()?;
    let mut sum = 0.0;
    let mut previous = None;
    for op in ops {
        let Op::Launch(launch) = op else { continue };
        let mut words = entries.split_whitespace().filter_map(|word| word.split_once('='));
        if let Some((_, times)) = words.find(|(name, _)| fits(name, launch, previous)) {
            let time = times.split(':').take(earlier_launches + 1).last();
            sum += time.and_then(|time| time.parse::<f32>().ok()).unwrap_or(0.0);
        }
        previous = Some(launch);
    }
    Some(sum)
}

fn fits(name: &str, launch: &Launch, previous: Option<&Launch>) -> bool {
    match name {
        "*" => true,
        "repeated" => previous.is_some_and(|previous| previous.has_same_parameter(launch)),
        _ => name == launch.name() || name == format!("{}/{}", launch.name(), launch.blocks()),
    }
}
