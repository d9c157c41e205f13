//! The launches that select: one for the selecting kernel, and one that sorts its items if it does not do so itself.

use super::choice::{Choice, Selecting};
use super::driver::{self, Function, LaunchShape};
use super::lowering::Lowered;
use super::{Gpu, cluster, sort};
use crate::error::Error;
use cluster_topk_abi::params::{KernelParams, OrderParams};
use std::sync::Arc;

/// Kernels that select, and what they are launched with.
pub(super) struct Selection<'c> {
    choice: &'c Choice,
    function: Arc<Function>,
    shape: LaunchShape,
    params: KernelParams,
    /// Device address of their workspace.
    workspace: u64,
    /// The launch that sorts the items, if there is one.
    order: Option<(&'c sort::Launch, Arc<Function>, OrderParams)>,
}

impl Gpu {
    /// The kernels of `choice`, and what they are launched with.
    pub(super) fn selection<'c>(
        &self,
        choice: &'c Choice,
        lowered: &Lowered,
    ) -> Result<Selection<'c>, Error> {
        let Lowered { mut params, workspace, .. } = *lowered;
        let mut function = self.function(choice.kernel())?;
        let shape = match &choice.launch {
            Selecting::Baseline(launch) => {
                params.selecting_bytes = launch.selecting_bytes;
                launch.shape
            }
            Selecting::Grid(launch) => launch.shape(),
            Selecting::ClusterRows(launch) => {
                launch.set_params(&mut params);
                launch.shape
            }
            Selecting::Cluster { demand, .. } => {
                let (plan, _, runs) = self.cluster_plan(function, demand)?;
                function = runs;
                cluster::set_params(&mut params, &plan, &self.policy, demand);
                cluster::shape(&plan, &self.policy, demand.num_segments)
            }
        };
        let order = self.order_kernel(choice)?.map(|(order, function)| {
            let params = OrderParams::of(params, order.workspace, workspace);
            (order, function, params)
        });
        if let Some((.., order)) = &order {
            params = order.selection();
        }
        Ok(Selection { choice, function, shape, params, workspace, order })
    }

    /// Enqueues the kernels that select.
    ///
    /// # Safety
    ///
    /// As for [`Function::launch`].
    #[allow(unsafe_code, reason = "a launch is unsafe")]
    pub(super) unsafe fn launch_selection(&self, selection: &Selection<'_>) -> Result<(), Error> {
        let Selection { choice, function, shape, params, workspace, order } = selection;
        if let Selecting::Grid(grid) = &choice.launch {
            let address = workspace + choice.grid_workspace();
            let params = grid.params(*params, address);
            // SAFETY: the caller's promise, here and below.
            unsafe { self.clear(Exchange { address, bytes: grid.zeroed_bytes() }) }?;
            for (shape, params) in [(*shape, params)].into_iter().chain(grid.second(params)) {
                if grid.is_cooperative(params.step) {
                    // SAFETY: as above.
                    unsafe { function.launch_cooperatively(&self.stream, shape, &params) }?;
                } else {
                    // SAFETY: as above.
                    unsafe { function.launch(&self.stream, shape, &params) }?;
                }
            }
        } else {
            // SAFETY: as above.
            unsafe { function.launch(&self.stream, *shape, params) }?;
        }
        match order {
            // SAFETY: as above.
            Some((order, function, params)) => unsafe { self.sort(order, function, params) },
            None => Ok(()),
        }
    }

    /// Enqueues the launch that sorts the items of which the workspace holds the indices.
    ///
    /// # Safety
    ///
    /// As for [`Function::launch`].
    #[allow(unsafe_code, reason = "a launch is unsafe")]
    unsafe fn sort(
        &self,
        order: &sort::Launch,
        function: &Function,
        params: &OrderParams,
    ) -> Result<(), Error> {
        let Some(groups) = order.groups else {
            // SAFETY: the caller's promise.
            return unsafe { function.launch(&self.stream, order.shape, params) };
        };
        let address = params.workspace + groups.exchange();
        let exchange = Exchange { address, bytes: groups.exchange_bytes() };
        // SAFETY: as above.
        unsafe { self.clear(exchange) }?;
        // SAFETY: as above. The driver refuses the launch if the blocks cannot all run at once.
        unsafe { function.launch_cooperatively(&self.stream, order.shape, &groups.params(*params, address)) }
    }

    /// Sets an exchange to zero, if there is one.
    ///
    /// # Safety
    ///
    /// It lies in a workspace of the call, which is that long.
    #[allow(unsafe_code, reason = "writes to device memory")]
    unsafe fn clear(&self, exchange: Exchange) -> Result<(), Error> {
        if exchange.bytes == 0 {
            return Ok(());
        }
        // SAFETY: the caller's promise; workspaces are aligned to 16 bytes, and parts of them begin at multiples of that.
        unsafe { driver::set_words(&self.stream, exchange.address, exchange.bytes, 0) }
    }
}

/// Device memory through which the blocks of a launch exchange results: zero when it starts.
#[derive(Clone, Copy, Debug)]
struct Exchange {
    address: u64,
    bytes: u64,
}
