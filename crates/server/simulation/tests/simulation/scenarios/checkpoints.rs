//! The checkpoints of many busy logs are spread over the interval, and leave no log out.

use super::*;

#[test]
fn busy_logs_take_their_checkpoints_a_few_at_a_time() {
    const LOGS: usize = 40;
    let settings = vec![("log.flush.offset.checkpoint.interval.ms", "120000")];
    let mut world = World::new(&Shape { settings, breaks: 0, ..Shape::single(1) });
    world.outages.is_directed = true;
    world.settle();
    let mut client = world.client("admin");
    world.complete(async move {
        admin::create(&mut client, TOPIC, LOGS as i32, &[]).await;
        for number in 0..LOGS as i32 {
            client.ask(11, &produce(&(TOPIC.to_owned(), number), batch("record"), None)).await.unwrap();
        }
    });
    let partitions = world.machine(1).node().unwrap().broker().partitions.topic(TOPIC).unwrap().partitions();
    let mut done = 0;
    for _ in 0..25 {
        world.complete(tasks::sleep(Duration::from_secs(5)));
        let before =
            std::mem::replace(&mut done, partitions.iter().filter(|it| it.log().recovery_point() == 1).count());
        assert!(done - before <= 5, "from {before} to {done} logs in one step");
    }
    assert_eq!(done, LOGS);
}
