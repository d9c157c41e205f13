//! The times that a test dictates.
//!
//! `EMULATED_TIMES` holds words `KERNEL/WIDTH=A:B:…`. A launch of that kernel in clusters of that width takes
//! `A` microseconds in the first launch of a graph, `B` in the second, and the last time from then on. The
//! first word that fits counts; `*=…` fits all. Graphs then only move the clock.

use crate::stream::Op;

/// How long the `nth` launch of a graph takes, in microseconds. None if no times are dictated.
pub(crate) fn of_graph(ops: &[Op], nth: usize) -> Option<f32> {
    let dictated = std::env::var("EMULATED_TIMES").ok()?;
    let time = |op: &Op| {
        let Op::Launch(launch) = op else { return None };
        let mut words = dictated.split_whitespace().filter_map(|word| word.split_once('='));
        let (_, times) = words.find(|&(name, _)| name == "*" || name == launch.name())?;
        times.split(':').take(nth + 1).last()?.parse::<f32>().ok()
    };
    Some(ops.iter().filter_map(time).sum())
}
