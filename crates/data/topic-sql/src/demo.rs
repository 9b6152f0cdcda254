//! The standing queries of `vltava dev demo`. Most of them run in the demo's process, where no connector's
//! configuration shows them, so the console takes their statements from here.

/// A standing query. It finds the events that the demo plants without knowing which they are.
#[derive(Debug, PartialEq, Eq)]
pub struct Standing {
    /// The name of its connector, or the end of its client id.
    pub name: &'static str,
    /// Its statement.
    pub text: &'static str,
    /// The length of a step, in seconds.
    pub every_s: i64,
    /// The length of its window, in seconds.
    pub window_s: i64,
}

/// All of them.
pub const QUERIES: [&Standing; 6] = [&ERRORS, &REVENUE, &CPU, &FUNNEL, &FRAUD, &FRIDGE];

/// The errors of each service.
pub const ERRORS: Standing = Standing {
    name: "errors-by-service",
    text: r#"SELECT _key, count(*) AS errors
FROM (SELECT _key, _value FROM "logs-frontend" UNION ALL SELECT _key, _value FROM "logs-backend")
WHERE _value LIKE 'ERROR%' GROUP BY _key"#,
    every_s: 10,
    window_s: 10,
};

/// The revenue of each shop.
pub const REVENUE: Standing = Standing {
    name: "revenue-by-shop",
    text: r#"SELECT _key, count(*) AS sales, sum(cents) / 100.0 AS revenue FROM "analytics-sales" GROUP BY _key"#,
    every_s: 10,
    window_s: 10,
};

/// Reports when a host's load rises above 80 %, and when it falls again.
pub const CPU: Standing = Standing {
    name: "cpu-alert",
    text: r#"SELECT _key, iif(mean > 80, 'firing', 'ended') AS state, round(mean) AS percent
FROM (SELECT _key, avg(percent) FILTER (WHERE _new) AS mean, avg(percent) FILTER (WHERE NOT _new) AS earlier
      FROM "alerts-samples" GROUP BY _key)
WHERE (mean > 80) <> (coalesce(earlier, 0) > 80)"#,
    every_s: 5,
    window_s: 10,
};

/// How far the visitors of the last minute came.
pub const FUNNEL: Standing = Standing {
    name: "funnel",
    text: r#"SELECT count(DISTINCT _key) AS visitors,
  count(DISTINCT _key) FILTER (WHERE _value = '/cart') AS carts,
  count(DISTINCT _key) FILTER (WHERE _value = '/checkout') AS checkouts
FROM "sessions-clicks""#,
    every_s: 10,
    window_s: 60,
};

/// A card that is used in two countries within five seconds.
pub const FRAUD: Standing = Standing {
    name: "two-countries",
    text: r#"SELECT DISTINCT p._key, h._value AS holder, p.country AS paid_in, w.country AS withdrew_in
FROM "fraud-payments" p JOIN "fraud-withdrawals" w USING (_key)
LEFT JOIN "fraud-holders@latest" h USING (_key)
WHERE p.country <> w.country AND abs(p._timestamp - w._timestamp) <= duration('5s') AND (p._new OR w._new)"#,
    every_s: 1,
    window_s: 7,
};

/// The fridges above 8 °C.
pub const FRIDGE: Standing = Standing {
    name: "warm-fridge",
    text: r#"SELECT _key, shop, max(celsius) AS celsius
FROM "iot-readings" LEFT JOIN "iot-devices@latest" USING (_key)
GROUP BY _key, shop HAVING max(celsius) > 8"#,
    every_s: 5,
    window_s: 5,
};
