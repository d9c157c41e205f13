//! Preparing and enqueuing a call on device buffers.

use super::choice::{Choice, Selecting};
use super::driver::{self, Function, failed};
use super::lowering::{Lowered, lower};
use super::memory::DeviceMemory;
use super::planned::{Indirect, Planned};
use super::stream_order::{Lifetimes, StreamOrder};
use super::{Gpu, acquire, cluster, index_map};
use crate::call::{Call, Spec};
use crate::error::Error;
use crate::key::Key;
use arrayvec::ArrayVec;
use std::sync::Arc;

impl Gpu {
    pub(crate) fn prepare<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &Spec,
    ) -> Result<(), Error> {
        self.load(&self.plan_kernels_for_call(call, spec)?)
    }

    /// Loads the kernels of a call and allows them their shared memory.
    pub(crate) fn load(&self, planned: &Planned) -> Result<(), Error> {
        // If all kernels are loaded already, nothing else does this.
        self.make_current()?;
        for kernel in planned.further_kernels() {
            self.function(kernel)?;
        }
        if let Some(Indirect { sorting: Some((_, choice)), .. }) = &planned.indirect {
            self.load_choice(choice)?;
        }
        self.load_choice(&planned.choice)
    }

    fn load_choice(&self, choice: &Choice) -> Result<(), Error> {
        let function = self.function(choice.kernel())?;
        if let Some((order, function)) = self.order_kernel(choice)? {
            function.allow(order.shape)?;
        }
        match &choice.launch {
            Selecting::Baseline(launch) => function.allow(launch.shape),
            Selecting::Grid(launch) => function.allow(launch.shape()),
            Selecting::ClusterRows(launch) => function.allow(launch.shape),
            Selecting::Cluster { demand, .. } => {
                let (plan, _, function) = self.cluster_plan(function, demand)?;
                function.allow(cluster::shape(&plan, &self.policy, demand.num_segments))
            }
        }
    }

    /// Enqueues a call whose buffers live until its work is done.
    pub(crate) fn run<K: Key>(&self, call: Call<'_, '_, K, DeviceMemory>, spec: &Spec) -> Result<(), Error> {
        self.enqueue(call, spec, Lifetimes::Ordered)
    }

    /// Adds a call to the graph that the stream is being captured into.
    ///
    /// # Safety
    ///
    /// The engine and the buffers outlive the last launch of the graph; nothing writes the inputs or uses the outputs meanwhile.
    #[allow(unsafe_code, reason = "nothing can check what becomes of a graph")]
    pub(crate) unsafe fn capture<K: Key>(
        &self,
        call: Call<'_, '_, K, DeviceMemory>,
        spec: &Spec,
    ) -> Result<(), Error> {
        self.enqueue(call, spec, Lifetimes::Captured)
    }

    /// Refuses a call to run while the stream is being captured, and one to capture while it is not.
    pub(crate) fn check_capture(&self, lifetimes: Lifetimes) -> Result<(), Error> {
        match (driver::is_capturing(&self.stream)?, lifetimes) {
            (true, Lifetimes::Ordered) => Err(Error::Capturing),
            (false, Lifetimes::Captured) => Err(Error::NotCapturing),
            _ => Ok(()),
        }
    }

    /// Makes the engine's context that of the calling thread.
    pub(crate) fn make_current(&self) -> Result<(), Error> {
        self.stream.context().bind_to_thread().map_err(failed("cuCtxSetCurrent"))
    }

    #[allow(unsafe_code, reason = "a launch is unsafe; see the argument there")]
    fn enqueue<K: Key>(
        &self,
        mut call: Call<'_, '_, K, DeviceMemory>,
        spec: &Spec,
        lifetimes: Lifetimes,
    ) -> Result<(), Error> {
        self.check_capture(lifetimes)?;
        let mut planned = self.plan_kernels_for_call(&call, spec)?;
        if planned.shape.output_elements == 0 {
            return Ok(());
        }
        // Loads kernels before the buffers are acquired. `Gpu::selection` loads one more if the cluster plan chooses a streaming kernel.
        let further = planned.further_kernels().into_iter().map(|kernel| self.function(kernel));
        let further: ArrayVec<Arc<Function>, 4> = further.collect::<Result<_, _>>()?;
        let sorting = planned.indirect.as_ref().and_then(|indirect| indirect.sorting.as_ref());
        for choice in sorting.map(|(_, choice)| choice).into_iter().chain([&planned.choice]) {
            self.function(choice.kernel())?;
            self.order_kernel(choice)?;
        }
        self.make_current()?;
        let workspace_bytes = planned.workspace_bytes();
        if workspace_bytes == 0 {
            // What the call does not need is ignored, whichever stream or device it belongs to.
            call.workspace = None;
        }
        let mut streams = StreamOrder::new(&self.stream, lifetimes);
        acquire::acquire(&mut call, &mut planned.numbers, &mut streams)?;
        let lowered = lower(&planned.numbers, &planned.shape, workspace_bytes)?;

        // SAFETY, for all launches:
        // * Bounds: `DeviceShape::of` checked the buffers' lengths against the declared bounds, and the kernel cuts what it reads from
        //   device memory to these. Where the output is the workspace, `lower` checked its length, and `WorkspaceLayout` and `selection`
        //   keep to it.
        // * Alignment and aliasing: `lower` checked both.
        // * Lifetime: `streams` found the buffers in this context. The kernel runs after the work that their owners had been given before
        //   the call; dropping `streams` puts everything after it that they are given later, freeing included. In a graph, and for raw
        //   addresses, the caller promises that.
        // * Launch: the shape is the one that the kernel was compiled for, from the baseline's table or from the policy that both share.
        // * Order: each launch uses what the one before, on the same stream, has written.
        if let Some(indirect) = &planned.indirect {
            // SAFETY: as above.
            return unsafe { self.enqueue_indirect(&planned, indirect, &lowered, &further, &streams) };
        }
        let selection = self.selection(&planned.choice, &lowered)?;
        streams.begin()?;
        // SAFETY: as above.
        unsafe { self.launch_selection(&selection) }?;
        if let (Some(map), Some(function)) = (lowered.mapped, further.first()) {
            let items = planned.shape.max_k.min(planned.shape.max_size);
            let (shape, params) = index_map::launch(lowered.params, map, items);
            // SAFETY: as above.
            unsafe { function.launch(&self.stream, shape, &params) }?;
        }
        Ok(())
    }

    /// Enqueues the steps of an indirect call. `further` are its [`further_kernels`](Planned::further_kernels).
    ///
    /// # Safety
    ///
    /// As for [`Function::launch`]: `lowered` was made from the buffers of the call, and `streams` orders the streams that own them.
    #[allow(unsafe_code, reason = "a launch is unsafe")]
    unsafe fn enqueue_indirect(
        &self,
        planned: &Planned,
        indirect: &Indirect,
        lowered: &Lowered,
        further: &[Arc<Function>],
        streams: &StreamOrder<'_>,
    ) -> Result<(), Error> {
        let Planned { numbers, shape, choice, .. } = planned;
        let Indirect { layout, selecting, sorting } = indirect;
        let workspace = numbers.workspace;
        let inner = lower(&layout.selection(numbers, shape, workspace), selecting, choice.workspace_bytes())?;
        let selection = self.selection(choice, &inner)?;
        let sort = match (layout.sorting(numbers, shape, workspace), sorting) {
            (Some(call), Some((shape, choice))) => {
                Some(self.selection(choice, &lower(&call, shape, choice.workspace_bytes())?)?)
            }
            _ => None,
        };
        streams.begin()?;
        // In the order of `further_kernels`.
        let mut further = further.iter().peekable();
        if let Some(collect) = further.next_if(|_| layout.collects) {
            let (shape, all) = layout.collecting(numbers, shape, lowered);
            for params in &all {
                // SAFETY: the caller's promise, here and below.
                unsafe { collect.launch(&self.stream, shape, params) }?;
            }
        }
        if sort.is_some() {
            // What is behind the last item of a shorter row is sorted to its end.
            let (address, bytes) = layout.selected_places(shape, lowered.workspace);
            // SAFETY: as above.
            unsafe { driver::set_words(&self.stream, address, bytes, u32::MAX) }?;
        }
        for selection in [Some(&selection), sort.as_ref()].into_iter().flatten() {
            // SAFETY: as above.
            unsafe { self.launch_selection(selection) }?;
        }
        for (launches, function) in layout.telling_kth(numbers, shape, lowered).iter().zip(further.by_ref()) {
            for (shape, params) in launches {
                // SAFETY: as above.
                unsafe { function.launch(&self.stream, *shape, params) }?;
            }
        }
        if let Some(write) = further.next() {
            let (shape, all) = layout.writing(numbers, shape, lowered);
            for params in &all {
                // SAFETY: as above.
                unsafe { write.launch(&self.stream, shape, params) }?;
            }
        }
        Ok(())
    }
}
