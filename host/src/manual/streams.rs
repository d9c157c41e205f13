//! Stream ordering, buffer lifetimes and CUDA graphs.
//!
//! Calls on device buffers are asynchronous: they return as soon as the work is enqueued on the engine's
//! stream. The buffers are only borrowed until the call returns, so safe code may drop, overwrite or read
//! them right afterwards. This page explains why that is sound, what it costs, and when you have to
//! synchronise yourself.
//!
//! # cudarc buffers
//!
//! We call the stream on which a buffer was allocated its *owner*. When you drop a buffer, cudarc enqueues
//! the deallocation on the owner, after any work that is already there. Every call therefore synchronises
//! with the owners of its buffers:
//!
//! 1. The engine's stream waits for the work that was enqueued on the owner before the call.
//! 2. The kernels run.
//! 3. Work that is enqueued on the owner after the call waits for the kernels.
//!
//! As a result, any later use of the buffer on its owner, including its deallocation, happens after the
//! kernels have finished. This holds even if the engine and its stream have been dropped by then, or if two
//! engines on different streams read the same buffer. The two streams may come from one `CudaContext` object,
//! or from two objects for the same device. The host never blocks for this synchronisation.
//!
//! **Cost.** A call is cheapest when the engine's stream owns all the buffers. In that case the only possible
//! wait is that later work on this stream waits for the last other stream that used one of the buffers. Every
//! other owner adds two waits to the call, for steps 1 and 3. All later work on that owner then waits for the
//! call, even work that does not touch the buffers. To overlap the copy of the next batch with the current
//! call, allocate the buffers on the engine's stream and fill them from a second stream.
//!
//! **Other streams** that use a buffer through cudarc also wait for the call, because cudarc keeps an event
//! for the buffer's last reader and last writer. This mechanism has two limits, with or without this library:
//!
//! * cudarc keeps only one read event and one write event. If two streams read a buffer at the same time and
//!   a third stream then writes it, cudarc waits for only one of the readers. Make the writing stream wait
//!   for both with `CudaStream::join`.
//! * cudarc does not wait at all if the buffer's `CudaContext` object knows of only one stream. Create all
//!   streams of a device from the same object.
//!
//! **Without event tracking** (see the unsafe function `CudaContext::disable_event_tracking`), cudarc leaves
//! cross-stream synchronisation to you. So does this library: calls no longer synchronise with the owners of
//! their buffers. Buffers on the engine's own stream need no synchronisation.
//!
//! # The default stream
//!
//! You may drop a buffer that was allocated on the default stream from any thread, even after that thread has
//! used another device. The library needs a workaround to make this safe, and the workaround has side
//! effects.
//!
//! The handle of the default stream is null, which refers to the default stream of whichever context is
//! current. cudarc makes a buffer's context current before it frees the buffer, but only if the `CudaContext`
//! object has more than one stream. With a single stream, cudarc could free the buffer on the wrong device.
//! Whenever an engine or a buffer uses a default stream, the library therefore makes the `CudaContext` object
//! count one additional stream.
//!
//! This has two side effects. cudarc records events from then on, and if you created the `CudaContext` object
//! yourself, the host waits once for its default stream.
//!
//! The workaround has no effect when event tracking is disabled. In that case, call `bind_to_thread` before
//! you drop a buffer of the default stream.
//!
//! # The per-thread default stream
//!
//! Neither an engine nor a buffer may use `CudaContext::per_thread_stream`. The library rejects it with
//! [`Error::PerThreadStream`](crate::Error::PerThreadStream). This handle refers to a different stream on
//! each thread, so a buffer that is used on one thread and dropped on another would be freed out of order.
//!
//! # Beside other kernels
//!
//! A communication kernel, such as an NCCL collective, may occupy some SMs while it waits for work that is
//! enqueued after your call. Your call runs on the SMs that are free, but a thread-block cluster needs several
//! free SMs in one part of the GPU, as explained below.
//!
//! For a few long segments, and to sort many items, the engine uses *cooperative kernels*, in which thread
//! blocks wait for each other. These are launched like any other kernel. They start with a roll call, and
//! only the blocks that are already running join the group. A cooperative kernel therefore needs just one
//! free SM, and cannot deadlock with NCCL. To leave SMs for other work, use
//! [`Gpu::with_max_cooperative_multiprocessors`](crate::Gpu::with_max_cooperative_multiprocessors).
//!
//! Thread-block clusters are the exception. All blocks of a cluster start together, and need free SMs within
//! one GPC (graphics processing cluster). By default a cluster has at most 8 blocks. On an H200, clusters of
//! 8 blocks finished while another kernel occupied 32 SMs, but some stalled when it occupied 64. Clusters of
//! 4 blocks finished with 96 SMs occupied. To limit the cluster size, use
//! [`ClusterCaps`](crate::gpu::ClusterCaps) or
//! [`Gpu::with_max_multiprocessors`](crate::Gpu::with_max_multiprocessors).
//!
//! Each of these limits can change the size of the workspace, so query the size with the engine that will run
//! the call.
//!
//! ## Loading a kernel
//!
//! A kernel is loaded by the first call that needs it. While it loads a kernel, CUDA may wait for all work on
//! every stream of the context (see "Lazy Loading" in the CUDA programming guide). This causes a deadlock if
//! an NCCL kernel is waiting for work that you have not enqueued yet, or for another rank that is stuck in
//! the same way. The limits above do not prevent this deadlock.
//!
//! To avoid it, load the kernels while no collective is running. Call [`prepare`](crate::Request::prepare) or
//! make a warm-up call for each shape, or call [`Gpu::prepare_all`](crate::Gpu::prepare_all) for each key
//! type and for `u32`. Set any limits first, because they change which kernels a call needs.
//!
//! # CUDA graphs
//!
//! To capture a call into a CUDA graph, follow these steps. [`Request::capture`](crate::Request::capture) has
//! a complete example.
//!
//! 1. Create a stream with `CudaContext::new_stream`, because CUDA cannot capture the default stream. Call
//!    `disable_event_tracking` before you allocate any buffers.
//! 2. If the request needs a workspace, allocate it and pass it to the request.
//! 3. Call [`prepare`](crate::Request::prepare) to load the kernels.
//! 4. Begin the capture, call `capture`, and end the capture.
//!
//! A graph only stores addresses. It does not keep buffers or kernels alive, and it could be launched after
//! they have been freed. For this reason [`Request::run`](crate::Request::run) returns
//! [`Error::Capturing`](crate::Error::Capturing) on a stream that is being captured, and
//! [`Request::capture`](crate::Request::capture) is unsafe. You must keep the engine and the buffers alive
//! until the last launch of the graph has completed.
//!
//! ## Other threads during a capture
//!
//! **Give the capturing thread its own stream.** If another thread waits for that stream, or uses it to copy
//! to the host, CUDA ends the capture with `CUDA_ERROR_STREAM_CAPTURE_INVALIDATED`. In addition, `run` cannot
//! detect a capture that another thread begins while `run` is executing. Note that all clones of a
//! [`Gpu`](crate::Gpu) share one stream.
//!
//! Other threads may prepare and run calls on device buffers on other streams, including first calls that
//! load kernels. Two things can still invalidate the capture:
//!
//! * In CUDA's default capture mode, `CU_STREAM_CAPTURE_MODE_GLOBAL`, no thread may allocate memory or wait
//!   for a stream. Calls on host memory, tuning, sharded calls and the workaround for
//!   [the default stream](#the-default-stream) can do either. If any of these may run during the capture, use
//!   `CU_STREAM_CAPTURE_MODE_THREAD_LOCAL`.
//! * No capture mode allows synchronising the whole context. cudarc does so in the first `new_stream` call on
//!   a `CudaContext` object that tracks events, so create your streams before the capture.
//!
//! # Programmatic dependent launch
//!
//! There is normally a short gap between the end of one kernel and the start of the next kernel on a stream.
//! With [`Gpu::with_dependent_launches`](crate::Gpu::with_dependent_launches), the GPU sets up a kernel of
//! this library while the previous kernel, from any library, is still running. This is meant for sequences of
//! short calls.
//!
//! Our kernel waits for the previous kernel to finish before it accesses memory, so all the rules on this
//! page still hold. Capturing dependent launches into a graph requires a driver for CUDA 12.3 or newer.
//!
//! # Raw addresses
//!
//! To use a buffer from any other library, pass its address and length to
//! [`DeviceView::from_raw`](crate::gpu::DeviceView::from_raw) or
//! [`DeviceViewMut::from_raw`](crate::gpu::DeviceViewMut::from_raw). You are then responsible for
//! synchronisation. Until the call has completed on the engine's stream, the memory must stay allocated, and
//! no other work may conflict with the call.
//!
//! [`manual::interop`](super::interop) has an example that uses another library's stream. For cust buffers,
//! the scopes in `gpu::cust` synchronise for you (with the `cust` feature).
//!
//! # Buffers in host memory
//!
//! With [`Env::best_available`](crate::Env::best_available), a call copies its inputs to the GPU and its
//! results back. The call is synchronous: it returns only after its GPU work has finished, even if it fails.
