//! The two ways in which the CPU runner passes a requirement to the library.

use crate::request::{Order, Pair, Requirement};
use cluster_topk::args::Argument;
use cluster_topk::env::{Cpu, Env};
use cluster_topk::memory::HostMemory;
use cluster_topk::prelude::*;
use cluster_topk::{Error, Key, Request};

/// A way to pass a requirement to an environment.
pub(crate) trait Spelling {
    /// Runs the request under the requirement.
    fn run<'a, K: Key, S: Argument<'a, HostMemory>, O>(
        request: Request<'a, 'a, K, HostMemory, S, O>,
        env: &Env<Cpu>,
        requirement: Requirement,
    ) -> Result<(), Error>;
}

/// Passes the requirement as a run-time `Contract`, so that a call is compiled only once for all
/// requirements.
pub(crate) struct Data;

/// Passes the requirement as a tuple of marker types, as users do. The meaning of a tuple does not depend on
/// the key type, so only one key type is tested in this way.
pub(crate) struct Tokens;

impl Spelling for Data {
    fn run<'a, K: Key, S: Argument<'a, HostMemory>, O>(
        request: Request<'a, 'a, K, HostMemory, S, O>,
        env: &Env<Cpu>,
        requirement: Requirement,
    ) -> Result<(), Error> {
        request.run(&env.clone().require_contract(requirement.contract()).expect("it has a type"))
    }
}

macro_rules! run_under {
    ($request:ident, $env:ident, $requirement:expr; $($pair:pat, $order:pat => $tokens:expr;)*) => {
        match ($requirement.pair, $requirement.order) {
            $(($pair, $order) => $request.run(&$env.clone().require($tokens)),)*
            (_, Some(Order::SortedByIndex)) => Data::run($request, $env, $requirement),
        }
    };
}

impl Spelling for Tokens {
    /// Under any of the 24 spellings, the tokens in changing order.
    fn run<'a, K: Key, S: Argument<'a, HostMemory>, O>(
        request: Request<'a, 'a, K, HostMemory, S, O>,
        env: &Env<Cpu>,
        requirement: Requirement,
    ) -> Result<(), Error> {
        use {Order as Ord, Pair as P};
        run_under! { request, env, requirement;
        None, None => ();
        None, Some(Ord::Unsorted) => Unsorted;
        None, Some(Ord::Sorted) => (Sorted,);
        None, Some(Ord::StableSorted) => (StableSorted,);
        Some(P::NotGuaranteed), None => (NotGuaranteed, Unspecified);
        Some(P::NotGuaranteed), Some(Ord::Unsorted) => (NotGuaranteed, Unspecified, Unsorted);
        Some(P::NotGuaranteed), Some(Ord::Sorted) => (Sorted, NotGuaranteed, Unspecified);
        Some(P::NotGuaranteed), Some(Ord::StableSorted) => (Unspecified, StableSorted, NotGuaranteed);
        Some(P::RunToRun), None => (Unspecified, RunToRun);
        Some(P::RunToRun), Some(Ord::Unsorted) => (Unsorted, RunToRun, Unspecified);
        Some(P::RunToRun), Some(Ord::Sorted) => (RunToRun, Unspecified, Sorted);
        Some(P::RunToRun), Some(Ord::StableSorted) => (Unspecified, RunToRun, StableSorted);
        Some(P::GpuToGpu), None => (GpuToGpu, Unspecified);
        Some(P::GpuToGpu), Some(Ord::Unsorted) => (Unspecified, Unsorted, GpuToGpu);
        Some(P::GpuToGpu), Some(Ord::Sorted) => (GpuToGpu, Sorted, Unspecified);
        Some(P::GpuToGpu), Some(Ord::StableSorted) => (StableSorted, GpuToGpu, Unspecified);
        Some(P::Smaller), None => (PreferSmallerIndex, GpuToGpu);
        Some(P::Smaller), Some(Ord::Unsorted) => (GpuToGpu, PreferSmallerIndex, Unsorted);
        Some(P::Smaller), Some(Ord::Sorted) => (PreferSmallerIndex, Sorted, GpuToGpu);
        Some(P::Smaller), Some(Ord::StableSorted) => (StableSorted, PreferSmallerIndex, GpuToGpu);
        Some(P::Larger), None => (GpuToGpu, PreferLargerIndex);
        Some(P::Larger), Some(Ord::Unsorted) => (PreferLargerIndex, GpuToGpu, Unsorted);
        Some(P::Larger), Some(Ord::Sorted) => (Sorted, PreferLargerIndex, GpuToGpu);
        Some(P::Larger), Some(Ord::StableSorted) => (GpuToGpu, StableSorted, PreferLargerIndex);
        }
    }
}
