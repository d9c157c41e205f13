//! Runs a GPU call under its request's requirement, with a guarded workspace.

use super::GpuRunner;
use super::buffer::{Buffer, Guard};
use crate::request::Request;
use cluster_topk::args::Argument;
use cluster_topk::gpu::{DeviceMemory, DeviceViewMut};
use cluster_topk::{Error, Key};

/// The workspace of one call, with a guard around it.
struct Workspace {
    buffer: Option<Buffer>,
    len: usize,
}

impl Workspace {
    fn of(runner: &GpuRunner, len: usize) -> Self {
        let guard = Guard { lead: runner.lead(&[1], 0), width: 16, fill: &[0x5A] };
        let buffer = (len > 0).then(|| Buffer::output(runner.gpu.stream(), &vec![0xEE; len], guard));
        Self { buffer, len }
    }

    fn view<'a>(&self, runner: &GpuRunner) -> Option<DeviceViewMut<'a, u8>> {
        let address = self.buffer.as_ref()?.address(runner.gpu.stream());
        // SAFETY: the buffer holds `len` bytes, and nothing else uses it until `check` has waited for the
        // stream.
        Some(unsafe { DeviceViewMut::from_raw(address, self.len) })
    }

    /// Waits for the call, and checks that it kept to its room.
    fn check(&self, runner: &GpuRunner) {
        if let Some(buffer) = &self.buffer {
            buffer.download(runner.gpu.stream(), "workspace");
        }
    }
}

impl GpuRunner {
    /// Plans and runs `call` under the requirement of `request`, and checks that the plan is consistent with
    /// the call.
    pub(super) fn under<'i, 'o, K: Key, S: Argument<'i, DeviceMemory>, O>(
        &self,
        request: &Request,
        call: cluster_topk::Request<'i, 'o, K, DeviceMemory, S, O>,
    ) -> Result<(), Error> {
        let env = self.env.clone().require_contract(request.requirement.contract()).expect("it has a type");
        // Room that holds garbage, where any is needed; whether it should have been is the plan's to say.
        let bytes = call.workspace_bytes(&env).unwrap_or(0);
        let room = Workspace::of(self, bytes);
        let call = match room.view(self) {
            Some(view) => call.workspace(view),
            None => call,
        };
        let plan = call.plan(&env);
        let called = call.run(&env);
        room.check(self);
        self.settle(request, plan, bytes as u64, called)
    }
}
