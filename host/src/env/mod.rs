//! The environment of a call: its engine, its contract, and its target GPU architectures.

mod backend;
mod engine;
#[cfg_attr(not(feature = "gpu"), path = "no_gpu.rs")]
mod gpu;
pub mod targets;

pub use crate::cpu::Cpu;
pub(crate) use backend::rejection;
pub use backend::{BackendChoice, BackendOverride, ForceBaseline, ForceCluster, ForceGrid};
pub use engine::Engine;
pub use gpu::BestAvailable;
pub use targets::{Architecture, DefaultTargets, TargetArchitectures};

use crate::error::Error;
use crate::requirement::{Contract, Requirements};
use core::marker::PhantomData;

/// Makes it a compile error if a request is unsupported on any of the target architectures. This is the
/// default.
#[derive(Clone, Copy, Debug, Default)]
pub struct Strict;
/// Checks at run time whether the actual device supports a request, instead of checking at compile time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lenient;

mod sealed {
    pub trait Sealed {}
    impl Sealed for super::Strict {}
    impl Sealed for super::Lenient {}
}

/// When a request is checked against the target architectures: [`Strict`] or [`Lenient`].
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

/// The environment in which requests run, which consists of an engine and a contract.
///
/// First choose the engine, and then call `require` if you want a contract other than the default. For a GPU
/// you can also declare target architectures and force a backend.
///
/// ```
/// use cluster_topk::prelude::*;
///
/// let strongest = Env::cpu(); // the same items in the same order, on every engine and in every run
/// let fastest = Env::cpu().require((NotGuaranteed, Unspecified, Unsorted));
/// let reproducible_set = Env::cpu().require((RunToRun, Unspecified, Unsorted));
/// # let _ = (strongest, fastest, reproducible_set);
/// ```
///
/// Create an environment once and reuse it. A GPU engine loads each kernel on first use, and the kernels are
/// unloaded when the last engine for the device is dropped. Clones are cheap, and threads may share an
/// environment.
///
/// # Naming the type
///
/// The engine and the tokens of the last `require` call are part of the type. So are the target architectures
/// and a forced backend, so that unsupported requests can be rejected at compile time. For example, a GPU
/// environment has the type `Env<Gpu>`, or `Env<Gpu, (NotGuaranteed, Unspecified, Sorted)>` after such a
/// call.
///
/// To choose the contract or the engine at run time, use [`require_contract`](Self::require_contract) and
/// [`BestAvailable::with`]. The type is then just `Env`, which is convenient for a struct field:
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
/// // Use the second GPU, or the CPU if that GPU does not exist.
/// let env = Env::new(BestAvailable::with(Gpu::new(1)));
/// let ranker = Ranker { env: env.require_contract(Contract { ordering, ..Contract::WEAKEST })? };
/// # let _ = ranker.env;
/// # Ok::<(), cluster_topk::Error>(())
/// ```
#[derive(Debug)]
pub struct Env<E = BestAvailable, R = (), A = DefaultTargets, S = Strict, B = BackendOverride> {
    pub(crate) engine: E,
    pub(crate) contract: Contract,
    pub(crate) backend: BackendOverride,
    /// The requirement tokens `R`, the target architectures `A`, the strictness `S` and the backend choice
    /// `B`.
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
    /// Creates an environment that runs on the CPU, with the default contract.
    ///
    /// It uses rayon's global thread pool, or the calling thread if the `rayon` feature is disabled or the
    /// pool's threads cannot be started.
    #[must_use]
    pub fn cpu() -> Self {
        Self::new(Cpu::new())
    }
}

impl Env<BestAvailable> {
    /// Creates an environment that uses a GPU if possible and the CPU otherwise, with the default contract.
    ///
    /// The buffers are in host memory in both cases. A request's [plan](crate::Request::plan) shows which
    /// engine was chosen, and why. Without the `gpu` feature, it is always the CPU.
    ///
    /// On a GPU, each call copies all buffers to the device and back. This can take longer than selecting on
    /// the CPU, so compare it with [`Env::cpu`]. If your data is already on the GPU, use `Env::gpu` instead.
    #[must_use]
    pub fn best_available() -> Self {
        Self::new(BestAvailable::detect())
    }
}

impl<E> Env<E> {
    /// Creates an environment for `engine`, with the default contract
    /// `(GpuToGpu, PreferSmallerIndex, StableSorted)`.
    #[must_use]
    pub const fn new(engine: E) -> Self {
        let contract = <() as Requirements>::CONTRACT;
        Self { engine, contract, backend: BackendOverride::Automatic, types: PhantomData }
    }
}

impl<E, R, A, S, B> Env<E, R, A, S, B> {
    /// Changes the contract. Pass a tuple of tokens from [`requirement`](crate::requirement), in any order.
    ///
    /// Specify both a determinism level and a tie-break, or neither. Anything that you leave out keeps its
    /// current setting.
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
        Env { contract: requirement.amend(self.contract), ..self.cast_type_params() }
    }

    /// Replaces the contract with one that is chosen at run time, and is not part of the environment's type.
    ///
    /// # Errors
    ///
    /// Returns [`Error::IllegalContract`] if a tie-break by index is combined with a determinism level other
    /// than [`GpuToGpu`](crate::requirement::Determinism::GpuToGpu).
    pub fn require_contract(self, contract: Contract) -> Result<Env<E, (), A, S, B>, Error> {
        if contract.is_legal() {
            Ok(Env { contract, ..self.cast_type_params() })
        } else {
            Err(Error::IllegalContract { contract })
        }
    }

    /// Declares the GPU architectures that your program must support, as tokens from [`targets`].
    ///
    /// The default is sm_90 and newer. In a strict environment, a request that is unsupported on any of the
    /// targets is a compile error. This only matters if you force a backend, because otherwise every request
    /// runs on every GPU from sm_80 on.
    #[must_use]
    pub fn targets<T: TargetArchitectures>(self, architectures: T) -> Env<E, R, T, S, B> {
        // The list of architectures is carried by the type `T`, so its value is not needed.
        let _ = architectures;
        self.cast_type_params()
    }

    /// Checks architectures and forced backends at run time, instead of at compile time.
    ///
    /// For a request that the device does not support, the [`Gpu`](crate::Gpu) engine returns
    /// [`UnsupportedArchitecture`](crate::Error::UnsupportedArchitecture) if a different device would support
    /// it, and [`Unsupported`](crate::Error::Unsupported) otherwise. [`best_available`](Env::best_available)
    /// falls back to the CPU instead.
    #[must_use]
    pub fn lenient(self) -> Env<E, R, A, Lenient, B> {
        self.cast_type_params()
    }

    /// Forces a GPU backend, instead of letting the planner choose one.
    ///
    /// Pass [`ForceBaseline`], [`ForceCluster`] or [`ForceGrid`] to choose at compile time, or a
    /// [`BackendOverride`] to choose at run time.
    ///
    /// ```
    /// use cluster_topk::env::{BackendOverride, ForceBaseline};
    /// use cluster_topk::prelude::*;
    /// let (keys, mut best) = ([3, 1, 2, 5, 4, 6], [0; 4]);
    /// let rows = || Segments::rows(&keys, 2, constant::<3>());
    /// max_keys(rows(), 2, &mut best).run(&Env::best_available().backend(ForceBaseline))?;
    /// // Or choose the backend at run time, here from the command line.
    /// let choice = if std::env::args().any(|word| word == "--baseline") {
    ///     BackendOverride::ForceBaseline
    /// } else {
    ///     BackendOverride::Automatic
    /// };
    /// max_keys(rows(), 2, &mut best).run(&Env::best_available().backend(choice))?;
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// The engine never falls back to another GPU backend, except that the grid backend may leave options
    /// such as a mask to the serving kernel. If the backend does not support a request, a compile-time choice
    /// in a strict environment is a compile error. With a run-time choice or a [lenient](Self::lenient)
    /// environment, the call returns an error, or falls back to the CPU with
    /// [`best_available`](Env::best_available).
    #[must_use]
    pub fn backend<C: BackendChoice>(self, choice: C) -> Env<E, R, A, S, C> {
        Env { backend: choice.choice(), ..self.cast_type_params() }
    }

    /// Returns the engine.
    #[must_use]
    pub const fn engine(&self) -> &E {
        &self.engine
    }

    /// Changes the type parameters of the environment, and keeps all its values.
    fn cast_type_params<R2, A2, S2, B2>(self) -> Env<E, R2, A2, S2, B2> {
        Env { engine: self.engine, contract: self.contract, backend: self.backend, types: PhantomData }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requirement::{Determinism, OutputOrdering, TieBreak};

    /// The rule is the same as for the tokens of `require`: a tie-break by index needs `GpuToGpu`.
    #[test]
    fn require_contract_rejects_illegal_contracts() {
        for determinism in Determinism::ALL {
            for tie_break in TieBreak::ALL {
                let contract = Contract { determinism, tie_break, ordering: OutputOrdering::Sorted };
                let is_legal = tie_break == TieBreak::Unspecified || determinism == Determinism::GpuToGpu;
                match Env::cpu().require_contract(contract) {
                    Ok(env) => assert!(is_legal && env.contract == contract, "{contract}"),
                    Err(error) => {
                        assert!(!is_legal && error == Error::IllegalContract { contract }, "{error}")
                    }
                }
            }
        }
    }
}
