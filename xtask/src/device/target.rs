//! The targets of the device build. Each target is one compilation, for one architecture and set of features.

/// What one compilation makes: the kernels without clusters, for every GPU, or those with; plain ones, their
/// options forms, the serving kernels, their ascending form, the prefill kernels, or the column kernels.
#[derive(Debug)]
pub(crate) struct Target {
    /// The name of its folder.
    pub(crate) name: &'static str,
    /// The architecture compiled for.
    pub(crate) arch: &'static str,
    /// The PTX ISA version: the oldest that has what the kernels use, so that the oldest drivers load them.
    pub(crate) ptx: &'static str,
    /// Whether its kernels are those that need clusters.
    pub(crate) cluster: bool,
    /// Whether they are those that serve options.
    pub(crate) options: bool,
    /// Whether they are the serving kernels.
    pub(crate) serving: bool,
    /// Whether they are the ascending form of these.
    pub(crate) ascending: bool,
    /// Whether they are the prefill kernels.
    pub(crate) prefill: bool,
    /// Whether they are the column kernels.
    pub(crate) columns: bool,
    /// The architectures that get cubins of its modules.
    pub(crate) assembled_for: &'static [&'static str],
}

impl Target {
    /// The features that the device crate is compiled with, `more` among them.
    pub(crate) fn features(&self, more: &[&str]) -> Vec<String> {
        let own = [
            self.cluster.then_some("cluster"),
            self.options.then_some("options"),
            self.serving.then_some("serving"),
            self.ascending.then_some("ascending"),
            self.prefill.then_some("prefill"),
            self.columns.then_some("columns"),
        ];
        own.iter().flatten().chain(more).map(|feature| (*feature).to_owned()).collect()
    }
}

/// PTX 7.4 has the `L1::no_allocate` hint.
const ANY: Target = Target {
    name: "sm_80",
    arch: "sm_80",
    ptx: "ptx74",
    cluster: false,
    options: false,
    serving: false,
    ascending: false,
    prefill: false,
    columns: false,
    assembled_for: &["sm_80", "sm_90", "sm_100", "sm_120"],
};
/// PTX 8.0 has bulk copies, and acquire and release on cluster barriers.
const CLUSTER: Target = Target {
    name: "sm_90",
    arch: "sm_90",
    ptx: "ptx80",
    cluster: true,
    options: false,
    serving: false,
    ascending: false,
    prefill: false,
    columns: false,
    assembled_for: &["sm_90", "sm_100", "sm_120"],
};

pub(crate) const TARGETS: &[Target] = &[
    ANY,
    CLUSTER,
    Target { name: "sm_80-options", options: true, ..ANY },
    Target { name: "sm_80-serving", serving: true, ..ANY },
    Target { name: "sm_90-serving", serving: true, ..CLUSTER },
    Target { name: "sm_80-ascending", serving: true, ascending: true, ..ANY },
    Target { name: "sm_90-ascending", serving: true, ascending: true, ..CLUSTER },
    Target { name: "sm_80-prefill", prefill: true, ..ANY },
    Target { name: "sm_80-columns", columns: true, ..ANY },
];
