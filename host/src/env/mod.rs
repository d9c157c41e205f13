//! The environment of a call: which engine runs it, under which requirement, for which architectures.

mod backend;
mod engine;
#[cfg_attr(not(feature = "gpu"), path = "no_gpu.rs")]
mod gpu;
pub mod targets;

pub use crate::cpu::Cpu;
pub(crate) use backend::unserved;
pub use backend::{BackendChoice, BackendOverride, ForceBaseline, ForceCluster, ForceGrid};
pub use engine::Engine;
pub use gpu::BestAvailable;
pub use targets::{Architecture, DefaultTargets, TargetArchitectures};

use crate::error::Error;
use crate::requirement::{Contract, Requirements};
use core::marker::PhantomData;

/// A request that no backend can serve on one of the declared architectures does not compile.
#[derive(Clone, Copy, Debug, Default)]
pub struct Strict;
/// A request that no backend can serve is refused when it runs, by the device that cannot serve it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lenient;

mod sealed {
    pub trait Sealed {}
    impl Sealed for super::Strict {}
    impl Sealed for super::Lenient {}
}

/// [`Strict`] or [`Lenient`].
pub trait Strictness: sealed::Sealed {
    /// Whether the check happens at compile time.
    const STRICT: bool;
}
impl Strictness for Strict {
    const STRICT: bool = true;
}
impl Strictness for Lenient {
    const STRICT: bool = false;
}

/// Where and how a request runs.
///
/// Built in the order in which the decisions are made: the engine, then the requirement, then (for GPUs) the
/// architectures, then overrides.
///
/// ```
/// use cluster_topk::prelude::*;
///
/// let strongest = Env::cpu(); // the same items in the same places, on every engine, every time
/// let fastest = Env::cpu().require((NotGuaranteed, Unspecified, Unsorted));
/// let reproducible_set = Env::cpu().require((RunToRun, Unspecified, Unsorted));
/// # let _ = (strongest, fastest, reproducible_set);
/// ```
///
/// The requirement and the engine are part of the type, so that a request which cannot be served does not
/// compile. Where either is chosen at run time, use [`require_contract`](Self::require_contract) and
/// [`BestAvailable::with`]. The type is then plain `Env`, as a field of a structure, too. With an engine that
/// is always a GPU it is `Env<Gpu>`. The tokens of the last `require` are part of the type: `Env<Gpu,
/// (NotGuaranteed, Unspecified, Sorted)>`.
#[cfg_attr(feature = "gpu", doc = "```")]
#[cfg_attr(not(feature = "gpu"), doc = "```ignore")]
/// use cluster_topk::env::BestAvailable;
/// use cluster_topk::requirement::{Contract, OutputOrdering};
/// use cluster_topk::{Env, Gpu};
///
/// struct Ranker {
///     env: Env,
/// }
/// let sorted = std::env::args().any(|word| word == "--sorted");
/// let ordering = if sorted { OutputOrdering::Sorted } else { OutputOrdering::Unsorted };
/// // The second GPU, or the CPU where there is none.
/// let env = Env::new(BestAvailable::with(Gpu::new(1)));
/// let ranker = Ranker { env: env.require_contract(Contract { ordering, ..Contract::WEAKEST })? };
/// # let _ = ranker.env;
/// # Ok::<(), cluster_topk::Error>(())
/// ```
///
/// Make an environment once and keep it. A GPU engine loads a kernel when it is first used, and unloads it
/// when the last engine of the device is dropped. Clones are cheap, and threads may share an environment.
#[derive(Debug)]
pub struct Env<E = BestAvailable, R = (), A = DefaultTargets, S = Strict, B = BackendOverride> {
    pub(crate) engine: E,
    pub(crate) contract: Contract,
    pub(crate) backend: BackendOverride,
    types: PhantomData<(R, A, S, B)>,
}

impl<E: Clone, R, A, S, B> Clone for Env<E, R, A, S, B> {
    fn clone(&self) -> Self {
        Self {
            engine: self.engine.clone(),
            contract: self.contract,
            backend: self.backend,
            types: PhantomData,
        }
    }
}

impl Env<Cpu> {
    /// The CPU engine, under the default contract: on rayon's global thread pool, or on the calling thread
    /// without the feature `rayon`.
    #[must_use]
    pub fn cpu() -> Self {
        Self::new(Cpu::new())
    }
}

impl Env<BestAvailable> {
    /// The GPU where there is one that this build can use, the CPU engine otherwise, under the default
    /// contract. Without the feature `gpu` it is always the CPU engine.
    ///
    /// Takes buffers in host memory either way; a [plan](crate::Request::plan) says which one was chosen and
    /// why. On a GPU each call copies all buffers there and back. That can take longer than the selection
    /// on the CPU, so compare it with [`Env::cpu`]. If the data is on the GPU already, use the engine
    /// `Gpu`.
    #[must_use]
    pub fn best_available() -> Self {
        Self::new(BestAvailable::detect())
    }
}

impl<E> Env<E> {
    /// `engine`, under the default contract: (`GpuToGpu`, `PreferSmallerIndex`, `StableSorted`).
    #[must_use]
    pub const fn new(engine: E) -> Self {
        let contract = <() as Requirements>::CONTRACT;
        Self { engine, contract, backend: BackendOverride::Automatic, types: PhantomData }
    }
}

impl<E, R, A, S, B> Env<E, R, A, S, B> {
    /// Changes the requirement by a tuple of tokens from [`requirement`](crate::requirement), in any order.
    ///
    /// Determinism and tie-break are given together or not at all. An axis that is left out stays as it is.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let (env, mut indices) = (Env::cpu().require((PreferLargerIndex, GpuToGpu)), [0u32; 2]);
    /// max_indices(&[5, 5, 5], 2, &mut indices).run(&env.require(SortedByIndex))?;
    /// assert_eq!(indices, [1, 2]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    #[must_use]
    pub fn require<Q: Requirements>(self, requirement: Q) -> Env<E, Q, A, S, B> {
        Env { contract: requirement.amend(self.contract), ..self.retyped() }
    }

    /// Replaces the requirement by one that is known at run time. The type of the environment says nothing of
    /// it.
    ///
    /// # Errors
    ///
    /// [`Error::IllegalContract`] for a tie-break toward an index without
    /// [`GpuToGpu`](crate::requirement::Determinism::GpuToGpu).
    pub fn require_contract(self, contract: Contract) -> Result<Env<E, (), A, S, B>, Error> {
        if contract.is_legal() {
            Ok(Env { contract, ..self.retyped() })
        } else {
            Err(Error::IllegalContract { contract })
        }
    }

    /// Declares the architectures that the program must serve, as tokens of [`targets`]; by default sm_90 and
    /// newer.
    ///
    /// In a strict environment a request that no backend serves on one of them does not compile. This matters
    /// only if you force a backend: otherwise every request runs on every GPU from sm_80 on.
    #[must_use]
    pub fn targets<T: TargetArchitectures>(self, architectures: T) -> Env<E, R, T, S, B> {
        let _list_is_in_the_type = architectures;
        self.retyped()
    }

    /// Checks architectures and forced backends at the call instead of at compile time.
    ///
    /// On the engine [`Gpu`](crate::Gpu), a request that the device cannot serve is then
    /// [`UnsupportedArchitecture`](crate::Error::UnsupportedArchitecture) if another device could, else
    /// [`Unsupported`](crate::Error::Unsupported). With [`best_available`](Env::best_available) the CPU
    /// engine runs it.
    #[must_use]
    pub fn lenient(self) -> Env<E, R, A, Lenient, B> {
        self.retyped()
    }

    /// Overrides the selector's choice of a GPU backend.
    ///
    /// A forced backend is never replaced by another GPU backend, except that the grid may leave options such
    /// as a mask to the serving kernel. If the backend cannot serve the request, a strict
    /// environment does not compile with the tokens [`ForceBaseline`], [`ForceCluster`] and
    /// [`ForceGrid`]. With a [`BackendOverride`], which is a choice at run time, the call returns an
    /// error, except that with [`best_available`](Env::best_available) the CPU engine runs it.
    ///
    /// ```
    /// use cluster_topk::env::{BackendOverride, ForceBaseline};
    /// use cluster_topk::prelude::*;
    /// let (keys, mut best) = ([3, 1, 2, 5, 4, 6], [0; 4]);
    /// let rows = || Segments::rows(&keys, 2, constant::<3>());
    /// max_keys(rows(), 2, &mut best).run(&Env::best_available().backend(ForceBaseline))?;
    /// // From the command line.
    /// let choice = if std::env::args().any(|word| word == "--baseline") {
    ///     BackendOverride::ForceBaseline
    /// } else {
    ///     BackendOverride::Automatic
    /// };
    /// max_keys(rows(), 2, &mut best).run(&Env::best_available().backend(choice))?;
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    #[must_use]
    pub fn backend<C: BackendChoice>(self, choice: C) -> Env<E, R, A, S, C> {
        Env { backend: choice.choice(), ..self.retyped() }
    }

    /// The engine.
    #[must_use]
    pub const fn engine(&self) -> &E {
        &self.engine
    }

    fn retyped<R2, A2, S2, B2>(self) -> Env<E, R2, A2, S2, B2> {
        Env { engine: self.engine, contract: self.contract, backend: self.backend, types: PhantomData }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requirement::{Determinism, OutputOrdering, TieBreak};

    /// As among the types: a tie-break toward an index goes with `GpuToGpu`.
    #[test]
    fn a_contract_of_the_run_time_is_checked() {
        for (determinism, tie_break) in
            Determinism::ALL.into_iter().flat_map(|d| TieBreak::ALL.map(|tie_break| (d, tie_break)))
        {
            let contract = Contract { determinism, tie_break, ordering: OutputOrdering::Sorted };
            let legal = tie_break == TieBreak::Unspecified || determinism == Determinism::GpuToGpu;
            match Env::cpu().require_contract(contract) {
                Ok(env) => assert!(legal && env.contract == contract, "{contract}"),
                Err(error) => assert!(!legal && error == Error::IllegalContract { contract }, "{error}"),
            }
        }
    }
}
