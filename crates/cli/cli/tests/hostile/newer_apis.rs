//! StreamsGroupTopologyDescriptionUpdate (93) and UnregisterController (94), which have no `ApiKey`.

use wire::{StreamsGroupTopologyDescriptionUpdateRequest as Update, UnregisterControllerRequest};

use crate::hostile::stage::{Row, Stage, row};

pub const ROWS: &[Row] = &[
    row!("unregistering the controller with the highest id", "136", async |it: &Stage| {
        let request = UnregisterControllerRequest { controller_id: i32::MAX, ..Default::default() };
        it.connect().await.ask(0, &request).await.error_code.to_string()
    }),
    row!("unregistering the active controller", "INVALID_REQUEST", async |it: &Stage| {
        let request = UnregisterControllerRequest { controller_id: 1, ..Default::default() };
        it.ask(0, &request, |response| response.error_code).await
    }),
    row!("UnregisterController in an unknown version", "closed", async |it: &Stage| {
        it.compact_request(94, 1, &[0, 0, 0, 9, 0]).await
    }),
    row!("a topology description that was not requested", "UNSUPPORTED_VERSION", async |it: &Stage| {
        let request = Update { group_id: "x".into(), member_id: "m".into(), ..Default::default() };
        it.ask(0, &request, |response| response.error_code).await
    }),
    row!("a topology description that announces two billion parts", "closed", async |it: &Stage| {
        it.compact_request(93, 0, &[1, 1, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 7]).await
    }),
];
