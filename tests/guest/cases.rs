//! The cases that run in the guest.

/// A test program to run in the guest.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    /// The crate and its test target.
    pub(crate) package: &'static str,
    pub(crate) target: &'static str,
    /// The tests to run. Empty means all.
    pub(crate) tests: &'static [&'static str],
    /// Tests that can't run in the guest, and why.
    pub(crate) not: &'static [(&'static str, &'static str)],
    /// How many tests the program itself may skip.
    pub(crate) ignored: u32,
    /// Options for the program.
    pub(crate) options: &'static [&'static str],
    pub(crate) env: &'static [(&'static str, &'static str)],
    /// Longest time, by the guest's clock.
    pub(crate) seconds_max: u32,
}

impl Case {
    /// The defaults for a case, which run all tests of a program.
    const WHOLE: Self = Self {
        name: "",
        about: "",
        package: "",
        target: "it",
        tests: &[],
        not: &[],
        ignored: 0,
        options: &[],
        env: &[],
        seconds_max: 300,
    };

    /// Whether this case is among `names`. An empty list selects every case.
    pub(crate) fn is_in(&self, names: &[String]) -> bool {
        names.is_empty() || names.iter().any(|name| name == self.name)
    }

    /// The last part of its crate's directory.
    pub(crate) fn directory(&self) -> &'static str {
        self.package.trim_start_matches("shoal-")
    }
}

/// All cases, in the order in which they run.
pub(crate) const CASES: &[Case] = &[
    Case {
        name: "runtime",
        about: "containers with control groups of the second generation",
        package: "shoal-runtime",
        ..Case::WHOLE
    },
    Case {
        name: "engine",
        about: "the engine with control groups of the second generation",
        package: "shoal-engine",
        ..Case::WHOLE
    },
    Case {
        name: "mesh",
        about: "the mesh on the kernel's WireGuard",
        package: "shoal-overlay-net",
        target: "mesh",
        ignored: 2,
        env: &[("SHOAL_TEST_WIREGUARD", "kernel")],
        ..Case::WHOLE
    },
    Case {
        name: "dataplane",
        about: "the packet filter of Debian's kernel",
        package: "shoal-overlay-net",
        target: "dataplane",
        ..Case::WHOLE
    },
    Case {
        name: "cluster",
        about: "hosts with daemons: services, limits, networks over the kernel's WireGuard",
        package: "shoal-tests",
        tests: &[
            "root_container_lives_and_dies_within_its_limits",
            "root_disk_throttles_are_set_changed_and_lifted",
            "root_limits_are_applied_or_discarded_with_a_warning",
            "root_size_limits_hold_or_are_refused",
            "root_container_that_takes_too_much_is_killed_and_reported",
            "root_names_and_virtual_ips_reach_tasks_on_every_host",
            "root_published_port_answers_on_every_node_and_shows_the_clients_address",
            "root_mesh_is_checked_and_its_keys_are_changed_on_demand",
        ],
        ..Case::WHOLE
    },
    // This case comes last, because its failure leaves the guest's clock wrong.
    Case {
        name: "clock",
        about: "a cluster whose clock jumps by a day, both ways",
        package: "shoal-tests",
        tests: &["root_a_clock_that_jumps_by_a_day_stops_no_task_and_deletes_no_data"],
        options: &["--include-ignored"],
        seconds_max: 600,
        ..Case::WHOLE
    },
];
