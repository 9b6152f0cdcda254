//! The table of all pages, in the order of the navigation.

use crate::frame::Route;

/// An entry of the navigation, and the routes that belong to it.
pub(crate) struct Section {
    /// The heading above the entry.
    pub(crate) group: &'static str,
    pub(crate) name: &'static str,
    /// The first page, without a leading slash.
    pub(crate) link: &'static str,
    /// An SVG path in a square of 24 units.
    pub(crate) icon: &'static str,
    pub(crate) routes: fn() -> Vec<Route>,
}

pub(crate) const SECTIONS: &[Section] = &[
    Section { group: "", name: "Overview", link: "", icon: "M3 12h4l3-8 4 16 3-8h4", routes: crate::overview::routes },
    Section {
        group: "",
        name: "Flow",
        link: "flow",
        icon: "M3 6h3c4 0 2 6 6 6s2-6 6-6h3M3 18h3c4 0 2-6 6-6s2 6 6 6h3",
        routes: crate::flow::routes,
    },
    Section {
        group: "Data",
        name: "Topics",
        link: "topics",
        icon: "M12 3l9 5-9 5-9-5zM3 12.5l9 5 9-5M3 16.5l9 5 9-5",
        routes: || [crate::topics::routes(), crate::records::routes()].concat(),
    },
    #[cfg(feature = "sql")]
    Section {
        group: "Data",
        name: "SQL",
        link: "sql",
        icon: "M4 5h16v14H4zM8 10l3 2.5L8 15M13 15h3",
        routes: crate::sql::routes,
    },
    Section {
        group: "Data",
        name: "Consumer groups",
        link: "groups",
        icon: "M3 12h6M9 12c3 0 2-6 6-6M9 12c3 0 2 6 6 6M18 3a3 3 0 100 6 3 3 0 000-6zM18 15a3 3 0 100 6 3 3 0 000-6z",
        routes: crate::groups::routes,
    },
    Section {
        group: "Data",
        name: "Schemas",
        link: "schemas",
        icon: "M9 4C6 4 7 8 6.5 10S4 12 4 12s2 0 2.5 2S6 20 9 20M15 4c3 0 2 4 2.5 6s2.5 2 2.5 2-2 0-2.5 2 .5 6-2.5 6",
        routes: crate::schemas::routes,
    },
    Section {
        group: "Data",
        name: "Connect",
        link: "connect",
        icon: "M9 3v5M15 3v5M6 8h12v3a6 6 0 01-12 0zM12 17v4",
        routes: crate::connect::routes,
    },
    Section {
        group: "Data",
        name: "Tables",
        link: "tables",
        icon: "M4 5h16v14H4zM4 10h16M4 14.5h16M10 5v14",
        routes: crate::tables::routes,
    },
    Section {
        group: "Cluster",
        name: "Brokers",
        link: "brokers",
        icon: "M4 4h16v7H4zM4 13h16v7H4zM8 7.5h.01M8 16.5h.01",
        routes: crate::brokers::routes,
    },
    Section {
        group: "Cluster",
        name: "Clients",
        link: "clients",
        icon: "M4 5h16v11H4zM8 20h8M12 16v4",
        routes: crate::clients::routes,
    },
    Section {
        group: "Cluster",
        name: "History",
        link: "history",
        icon: "M12 4a8 8 0 100 16 8 8 0 000-16zM12 8v4l3 2",
        routes: crate::changes::routes,
    },
    Section {
        group: "Cluster",
        name: "Security",
        link: "security",
        icon: "M12 3l8 3v6c0 4-3 7.5-8 9-5-1.5-8-5-8-9V6zM9 12l2 2 4-4",
        routes: crate::security::routes,
    },
    Section {
        group: "Cluster",
        name: "Mirrors",
        link: "mirrors",
        icon: "M12 3v18M8 7v10H3zM16 7v10h5z",
        routes: crate::mirrors::routes,
    },
    Section {
        group: "Cluster",
        name: "Operations",
        link: "operations",
        icon: "M4 7h9M19 7h1M4 17h1M11 17h9M16 4a3 3 0 100 6 3 3 0 000-6zM8 14a3 3 0 100 6 3 3 0 000-6z",
        routes: crate::operations::routes,
    },
    Section {
        group: "Cluster",
        name: "Runbooks",
        link: "manual",
        icon: "M12 6c-2-1.5-5-2-8-2v14c3 0 6 .5 8 2 2-1.5 5-2 8-2V4c-3 0-6 .5-8 2zM12 6v14",
        routes: crate::manual::routes,
    },
];
