//! Tests of the jobs that build on selection, such as sampling, merging and routing, on the CPU engine. The
//! tests in `gpu/jobs` compare the GPU engine with the same references.

mod checks;
mod every_job;
mod filtering;
#[cfg(all(target_arch = "x86_64", target_os = "linux"))]
mod float_modes;
mod log_softmax;
mod merging;
mod race;
mod routing;
mod sampling;
mod short_way;
mod sparse;
mod stored_draws;
mod token_ids;

use cluster_topk::{ArgumentName, BufferName, Error};

fn too_short<T>(buffer: BufferName, required: u128, given: u128) -> Result<T, Error> {
    Err(Error::BufferTooShort { buffer, required, given })
}

fn outside<T>(argument: ArgumentName, [lo, hi]: [i128; 2], value: i128) -> Result<T, Error> {
    Err(Error::OutOfBounds { argument, segment: None, lo, hi, value })
}
