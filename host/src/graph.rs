//! Captures a request into a CUDA graph.

use crate::args::Argument;
use crate::env::{BackendChoice, Env, Strictness, TargetArchitectures};
use crate::error::Error;
use crate::gpu::{DeviceMemory, Gpu};
use crate::job::impl_job;
use crate::key::Key;
use crate::request::Request;
use crate::requirement::Requirements;

impl<'i, K: Key, S: Argument<'i, DeviceMemory>, O> Request<'i, '_, K, DeviceMemory, S, O> {
    /// Records the call into the CUDA graph that is being captured on the engine's stream.
    ///
    /// Each launch of the graph reads the current contents of the buffers. Kernels cannot be loaded during a
    /// capture, so call [`prepare`](Self::prepare) first.
    ///
    /// ```no_run
    /// use cluster_topk::cudarc::driver::{CudaContext, sys};
    /// use cluster_topk::{Gpu, prelude::*};
    ///
    /// let stream = CudaContext::new(0)?.new_stream()?;
    /// // SAFETY: with a single stream, nothing needs cudarc's events. A capture cannot wait for them.
    /// unsafe { stream.context().disable_event_tracking() };
    /// let env = Env::gpu(Gpu::on(stream.clone())?);
    /// let mut scores = stream.alloc_zeros::<f32>(64 * 4096)?;
    /// let mut best = stream.alloc_zeros::<u32>(64 * 8)?;
    ///
    /// let request = max_indices(Segments::rows(&scores, 64, 4096), 8, &mut best);
    /// let mut workspace = stream.alloc_zeros::<u8>(request.workspace_bytes(&env)?.max(1))?;
    /// let request = request.workspace(&mut workspace); // first, because it affects the choice of kernels
    /// request.prepare(&env)?;
    /// stream.begin_capture(sys::CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_THREAD_LOCAL)?;
    /// // SAFETY: `env` and the buffers outlive the last launch of the graph, and only this stream uses them.
    /// unsafe { request.capture(&env) }?;
    /// let graph = stream.end_capture(sys::CUgraphInstantiate_flags(0))?.expect("the graph is not empty");
    ///
    /// stream.memcpy_htod(&vec![0.5; 64 * 4096], &mut scores)?;
    /// graph.launch()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the errors of [`run`](Self::run), and:
    ///
    /// * [`Error::NotCapturing`] if the stream is not being captured.
    /// * [`Error::NotPrepared`] if the kernels have not been loaded.
    /// * [`Error::TrackedUnderCapture`] if cudarc is tracking events, which it does by default in a context
    ///   with several streams.
    ///
    /// # Safety
    ///
    /// The following must hold until the last launch of the graph, and of any graph that contains it, has
    /// completed:
    ///
    /// * The engine or one of its clones stays alive, because it keeps the kernels loaded.
    /// * All buffers of the call stay alive, including the workspace.
    /// * While the graph is running, nothing else writes the inputs, or reads or writes the outputs or the
    ///   workspace.
    #[allow(unsafe_code, reason = "the library cannot check when a graph is launched")]
    pub unsafe fn capture<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error>
    where
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        let spec = Self::spec(env);
        // SAFETY: the caller guarantees that the engine and the buffers outlive the last launch of the graph,
        // and that nothing else makes a conflicting access to the buffers while the graph is running.
        unsafe { env.engine().capture(self.call, &spec) }
    }
}

impl_job!(
    ['i, 'o, K: Key, S: Argument<'i, DeviceMemory>, O, R: Requirements, A: TargetArchitectures, D: Strictness, B: BackendChoice]
    Request<'i, 'o, K, DeviceMemory, S, O>: 'o, DeviceMemory, Env<Gpu, R, A, D, B>, workspace_bytes, prepare, capture
);
