//! What every kind of call can do.
#![allow(unsafe_code, reason = "nothing can check what becomes of a graph")]

use crate::args::Argument;
use crate::env::{BackendChoice, Engine, Env, Strictness, TargetArchitectures};
use crate::error::Error;
use crate::key::Key;
use crate::memory::{HostMemory, Memory, Output};
use crate::plan::Plan;
use crate::request::Request;
use crate::requirement::Requirements;

/// The methods that all operations of this crate share, such as `plan` and `run`.
///
/// [`Request`] implements this trait, and so do the operations in [`sampling`](crate::sampling),
/// [`routing`](crate::routing), [`merging`](crate::merging), [`sparsity`](crate::sparsity) and
/// [`packing`](crate::packing). Use it to write code that works with any of them:
///
/// ```
/// use cluster_topk::sampling::{Draw, sample};
/// use cluster_topk::{Error, Job, prelude::*};
///
/// fn logged<'w, V>(job: impl Job<'w, V>, env: &V) -> Result<(), Error> {
///     println!("{}\n{} bytes of workspace", job.plan(env)?, job.workspace_bytes(env)?);
///     job.run(env)
/// }
/// let (logits, mut best, mut token) = ([0.5f32, 9.0, 1.0], [0u32], [0]);
/// logged(max_indices(&logits, 1, &mut best), &Env::cpu())?;
/// logged(sample(&logits, 1, Draw { seed: 1, position: 0 }, &mut token), &Env::cpu())?;
/// assert_eq!((best, token), ([1], [1]));
/// # Ok::<(), Error>(())
/// ```
///
/// The methods behave like the methods of [`Request`] with the same names, and return the same errors. `V` is
/// the type of the environment, and `'w` is the lifetime of the workspace. This trait is sealed.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no job for the environment `{V}`",
    note = "the CPU engine and `best_available` take slices, vectors and arrays; the GPU engine takes cudarc's slices and views"
)]
#[allow(clippy::missing_errors_doc, reason = "those of `Request`")]
pub trait Job<'w, V>: Sized + Sealed<V> {
    /// The kind of memory that holds the job's buffers.
    type Memory: Memory;

    /// Describes what [`run`](Self::run) would do, and why.
    ///
    /// If the job consists of several selections, this is the plan of the first one. The plan assumes a
    /// workspace of the [full size](Self::workspace_bytes). With a smaller workspace, a selection falls back
    /// to slower kernels if any fit.
    fn plan(&self, env: &V) -> Result<Plan, Error>;

    /// Returns the size of the [workspace](Self::workspace) in bytes. Jobs on host memory need none.
    fn workspace_bytes(&self, env: &V) -> Result<usize, Error> {
        self.plan(env).map(|_| 0)
    }

    /// Provides scratch memory for the job.
    #[must_use]
    fn workspace(self, bytes: impl Output<'w, Elem = u8, Memory = Self::Memory>) -> Self;

    /// Loads the job's kernels in advance. This is required before the job is captured into a CUDA graph.
    fn prepare(&self, env: &V) -> Result<(), Error> {
        self.plan(env).map(drop)
    }

    /// Runs the job. The GPU engine returns as soon as the work is enqueued.
    fn run(self, env: &V) -> Result<(), Error>;

    /// Records the job into the CUDA graph that is being captured on the engine's stream.
    ///
    /// Engines other than the GPU engine return [`Error::NotCapturing`].
    ///
    /// # Safety
    ///
    /// The engine and all buffers must stay alive until the last launch of the graph has completed. While the
    /// graph is running, nothing else may write the inputs, or read or write the outputs or the workspace.
    unsafe fn capture(self, _env: &V) -> Result<(), Error> {
        Err(Error::NotCapturing)
    }
}

pub(crate) use sealed::Sealed;
mod sealed {
    pub trait Sealed<V> {}
}

/// Implements [`Job`] by the type's own `plan`, `workspace` and `run`, and by the further methods that are
/// named.
macro_rules! impl_job {
    ([$($generics:tt)*] $job:ty: $w:lifetime, $memory:ty, $env:ty $(, $method:ident)* $({ $($own:tt)* })?) => {
        impl<$($generics)*> $crate::job::Sealed<$env> for $job {}

        impl<$($generics)*> $crate::job::Job<$w, $env> for $job {
            type Memory = $memory;

            fn plan(&self, env: &$env) -> Result<$crate::plan::Plan, Error> {
                self.plan(env)
            }

            fn workspace(self, bytes: impl $crate::memory::Output<$w, Elem = u8, Memory = $memory>) -> Self {
                self.workspace(bytes)
            }

            fn run(self, env: &$env) -> Result<(), Error> {
                self.run(env)
            }

            $($crate::job::impl_job!($method $env);)*
            $($($own)*)?
        }
    };
    (workspace_bytes $env:ty) => {
        fn workspace_bytes(&self, env: &$env) -> Result<usize, Error> {
            self.workspace_bytes(env)
        }
    };
    (prepare $env:ty) => {
        fn prepare(&self, env: &$env) -> Result<(), Error> {
            self.prepare(env)
        }
    };
    (capture $env:ty) => {
        #[allow(unsafe_code, reason = "nothing can check what becomes of a graph")]
        unsafe fn capture(self, env: &$env) -> Result<(), Error> {
            // SAFETY: both methods ask for the same.
            unsafe { self.capture(env) }
        }
    };
}
pub(crate) use impl_job;

impl_job!(
    ['i, 'o, K: Key, S: Argument<'i, HostMemory>, O, E: Engine<HostMemory>,
     R: Requirements, A: TargetArchitectures, D: Strictness, B: BackendChoice]
    Request<'i, 'o, K, HostMemory, S, O>: 'o, HostMemory, Env<E, R, A, D, B>, workspace_bytes, prepare
);
