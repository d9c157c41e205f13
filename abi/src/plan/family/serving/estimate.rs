//! The time of a launch.

use super::blocks_at_once;
use crate::params::{Assignment, ServingPlan, Start, UsualRows};
use crate::plan::{Demand, DeviceLimits as Limits, LaunchShape};

/// What a thread loads at once, unless it streams.
const BATCH_BYTES: u64 = 64;
/// Of rows with mixed lengths, one in so many is full. The others have up to so many keys.
const ROWS_FOR_FULL_ONE: u64 = 10;
const SHORT_LEN: u32 = 4096;

/// What a launch takes by estimate in nanoseconds: with full rows, and with mixed lengths.
pub(super) fn times(shape: LaunchShape, plan: &ServingPlan, demand: &Demand, limits: &Limits) -> [u64; 2] {
    let (rows, costs) = (demand.num_segments.max(1), &limits.costs.serving);
    let (full, is_divided) = (rows.div_ceil(ROWS_FOR_FULL_ONE), plan.assignment == Assignment::Divided);
    let time = |rows, len| time(shape, plan, rows, len, demand, limits);
    let [long, short] = [time(full, demand.usual_len()), time(rows, demand.len().min(SHORT_LEN))];
    // Short rows are served beside the long ones, as far as these leave blocks over. A few rows often have no
    // long one.
    let (with_long, share) =
        (long.max(short).saturating_add(long.min(short) / 4), rows.min(ROWS_FOR_FULL_ONE));
    let mixed = short.saturating_add((with_long - short) / ROWS_FOR_FULL_ONE * share);
    [time(rows, demand.usual_len()), mixed]
        .map(|time| time.saturating_add(costs.launch + if is_divided { costs.division } else { 0 }))
}

/// That of so many rows of one length, without the launch.
fn time(
    shape: LaunchShape,
    plan: &ServingPlan,
    rows: u64,
    len: u32,
    demand: &Demand,
    limits: &Limits,
) -> u64 {
    let (costs, resident) = (&limits.costs.serving, blocks_at_once(shape, limits));
    let in_registers = shape.threads * UsualRows::KEYS_OF_THREAD;
    let is_usual = plan.start != Start::General
        && len <= shape.cluster_width * in_registers
        && demand.mean_length.is_none();
    let (is_shared, is_divided) =
        (len > if is_usual { in_registers } else { plan.alone_len }, plan.assignment == Assignment::Divided);
    let [threads, width, len] = [shape.threads, shape.cluster_width, len].map(u64::from);
    let of_split_row = (u64::from(shape.blocks) / rows.max(1))
        .min(len / threads / u64::from(ServingPlan::LEAST_KEYS_OF_THREAD));
    let parts = if is_divided { of_split_row.max(1) } else { width };
    let parts = if is_shared { parts } else { 1 };
    let holds =
        len.div_ceil(parts) <= plan.held.into() && !demand.has_absent_keys && !(is_divided && parts > 1);
    let (waiting, fixed, of_keys, in_flight) = if is_usual {
        // The first blocks of a cluster hold all that they can.
        let keys = len.min(in_registers.into());
        (0, threads * costs.usual_kilo_thread, keys * costs.kilo_key, BATCH_BYTES * threads)
    } else if holds {
        (0, threads * costs.kilo_thread, len * costs.kilo_slot / parts, BATCH_BYTES * threads)
    } else {
        let sample = if parts > 1 { plan.shared_sample } else { plan.sample };
        let (kept, sampled) = (len.min((sample.step * sample.rank).into()), len / u64::from(sample.step));
        let waiting = costs.sample + if is_divided && parts > 1 { costs.handover } else { 0 };
        let fixed = threads * costs.streaming_kilo_thread
            + kept * costs.kilo_candidate / if is_divided { 1 } else { parts };
        let in_flight = u64::from(2 * plan.readers * ServingPlan::TURN_BYTES).max(16 * threads);
        (waiting, fixed, (len / parts + 3 * sampled) * costs.streamed_kilo_key, in_flight)
    };
    let fixed = (fixed + u64::from(demand.items()) * costs.kilo_item / parts.min(width)) / 1024;
    // Clusters run in whole waves.
    let clusters = limits.clusters_of(shape.cluster_width, resident).into();
    let at_once = if is_divided { u64::from(shape.blocks) / parts } else { clusters };
    let (waves, of_busiest) = (rows.div_ceil(at_once), (rows * u64::from(resident)).div_ceil(at_once));
    let exchange = if is_shared && width > 1 { costs.exchange * u64::from(width.ilog2() + 2) } else { 0 };
    let bytes = len * u64::from(demand.key_width.bytes());
    let [batch, mebibyte] = if is_usual || holds { [costs.batch, costs.mebibyte] } else { costs.stream };
    let of_device = (rows.saturating_mul((bytes * mebibyte) >> 10) >> 10)
        .saturating_mul(Limits::H200.multiprocessors.into())
        / u64::from(limits.multiprocessors);
    let reading = of_device.max(waves.saturating_mul(batch * bytes / (in_flight * parts)));
    // With fewer threads than it can run, a multiprocessor waits for each of their instructions.
    let idle = u64::from(Limits::THREADS_AT_ONCE) / (threads * of_busiest.clamp(1, resident.into())) - 1;
    let computing =
        of_busiest.saturating_mul((fixed + of_keys / 1024) * (100 + idle * costs.idle_percent) / 100);
    // A block reads nothing for a part of its time. Others on its multiprocessor do meanwhile, unless all
    // stream in step.
    let overlapping = if is_usual || waves > 1 { of_busiest.clamp(1, resident.into()) } else { 1 };
    let apart = computing.min(reading).min(2 * of_busiest * fixed) / (2 * overlapping);
    (waves * (costs.search + waiting + exchange)).saturating_add(computing.max(reading)).saturating_add(apart)
}
