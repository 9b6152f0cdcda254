# Administers a topic, produces, and consumes in a group, with ruby-kafka's defaults. The argument is a broker's address.
require "kafka"

kafka = Kafka.new([ARGV.fetch(0)])
kafka.create_topic("orders", config: { "retention.ms" => "86400000" })
puts "retention.ms #{kafka.describe_topic("orders", ["retention.ms"]).fetch("retention.ms")}"
20.times { |number| kafka.deliver_message(number.to_s, topic: "orders") }

# The second member continues at the commit of the first.
[9, 19].each do |last_offset|
  consumer = kafka.consumer(group_id: "billing")
  consumer.subscribe("orders")
  consumer.each_message(automatically_mark_as_processed: false) do |message|
    next if message.offset > last_offset

    puts "consumed #{message.value}"
    consumer.mark_message_as_processed(message)
    consumer.stop if message.offset == last_offset
  end
end

kafka.delete_topic("orders")
