//! Measures a broker's load: for `top`, the console, the planner of reassignments, and the balancer, which runs in the
//! active controller and moves replicas to even out the load.

use std::time::Duration;

use activity_reports::balancer::{Call, Status};
use activity_reports::load::{Directory, Load, ReplicaLoad};
use config::key;
use controller_client::controller_link::Routed;
use controller_client::live_config::{LiveConfig, cluster_long};
use metadata::ConfigResource;
use types::ErrorCode;
use wire::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};

use crate::node::Node;

impl Node {
    /// The time over which the traffic of replicas is averaged.
    fn traffic_window(&self) -> Duration {
        tasks::millis(cluster_long(&self.cluster.image(), &self.settings, key!("vltava.balancer.window.ms")))
    }

    /// The longest time for which the files of a deleted replica stay on the disk. Every topic's own value counts,
    /// because the broker may just have lost its last replica of that topic.
    pub fn delete_delay(&self) -> Duration {
        let image = self.cluster.image();
        let parse = |text: &str| text.trim().parse::<i64>().ok();
        // These are the broker's dynamic configs. `layers` combines them with the static ones into the effective
        // values.
        let live = LiveConfig::of(&image, self.settings.node_id());
        let of_broker = live.layers(&self.settings).value(key!("log.segment.delete.delay.ms"));
        let of_topic = |name| parse(image.config(&ConfigResource::topic(name), "file.delete.delay.ms")?);

        let delays_ms = image.topic_names().filter_map(of_topic).chain(of_broker.as_deref().and_then(parse));
        tasks::millis(delays_ms.max().unwrap_or(0))
    }

    /// Samples the traffic of all replicas.
    pub fn sample_traffic(&self) {
        let Some(broker) = &self.broker else { return };
        let now = self.clock.monotonic();
        let window = self.traffic_window();
        broker.partitions.for_each(|partition| partition.sample_traffic(now, window));
    }

    /// This broker's disks, its totals over all replicas, and the replicas for which `is_listed` holds. That closure
    /// gets the topic's name separately, because `topic` is copied only for a listed replica.
    pub fn load(&self, is_listed: &mut dyn FnMut(&str, &ReplicaLoad) -> bool) -> Load {
        let now = self.clock.monotonic();
        let window = self.traffic_window();
        let directories = self.disks().into_iter().flatten().collect();
        // The balancer needs this delay, because a replica that it has moved away uses disk space for that long.
        let delete_delay_ms = Some(self.delete_delay().as_millis() as u64);
        let mut load = Load { directories, delete_delay_ms, ..Load::default() };

        for partition in self.all_partitions() {
            // `recent` has the bytes per second that were written, and that were served to consumers. `means` has the
            // same two over the window.
            let measured = partition.measure_traffic(now, window);
            let is_leader = partition.is_leader();
            // A follower appends the same records as its leader, so only the leader counts them as written.
            let rates = [if is_leader { measured.recent[0] } else { 0.0 }, measured.recent[1]];
            let [written, served, served_in_rack] = measured.means;
            let number = partition.number();
            let bytes = partition.size_on_disk();
            let replica = ReplicaLoad {
                topic: String::new(),
                partition: number,
                is_in_isr: partition.is_in_isr(),
                bytes,
                rates,
                written,
                served,
            };

            load.replica_count += 1;
            load.leader_count += usize::from(is_leader);
            load.bytes += bytes;
            load.rack_reads += served_in_rack.rate();
            load.rates = [load.rates[0] + rates[0], load.rates[1] + rates[1]];
            if is_listed(partition.topic_name(), &replica) {
                load.replicas.push(ReplicaLoad { topic: partition.topic_name().to_owned(), ..replica });
            }
        }
        load
    }

    /// The file system of each log directory; `None` for one that is offline.
    pub fn disks(&self) -> Vec<Option<Directory>> {
        let disks = self.directories.iter().map(|directory| {
            let space = directory.space().ok().filter(|_| !directory.is_offline())?;
            // The survey, a periodic inspection, knows how much of the space can be freed because the object store has
            // a copy.
            let surveyed = self.surveyed.disk(&directory.path().display().to_string());
            Some(Directory {
                file_system_id: directory.file_system_id().ok(),
                total_bytes: space.total,
                free_bytes: space.available,
                evictable_bytes: surveyed.map_or(0, |disk| disk.evictable_bytes()),
                is_cordoned: self.directories.is_cordoned(directory.id()),
            })
        });
        disks.collect()
    }

    /// Sends a call to the balancer in the active controller.
    pub async fn call_balancer(&self, call: Call) -> Result<Status, ErrorCode> {
        // The call travels in a private tagged field of AllocateProducerIds. A controller that does not know the tag
        // rejects the broker id -1, and so allocates nothing.
        let mut request = AllocateProducerIdsRequest { broker_id: -1, ..Default::default() };
        request.set_balancer_call(serde_json::to_vec(&call).map_err(|_| ErrorCode::InvalidRequest)?);
        // `send` repeats the request after a response for which this holds.
        let is_not_controller =
            |response: &AllocateProducerIdsResponse| response.error_code == ErrorCode::NotController.code();

        match self.controller.send(&request, is_not_controller).await? {
            // This node is the active controller.
            Routed::Here => Ok(self.balancer.respond(call)),
            Routed::Response(response) => {
                let status = response.balancer_status().and_then(|json| serde_json::from_slice(json).ok());
                status.ok_or(ErrorCode::from_code(response.error_code))
            }
        }
    }
}
