# Sidekiq with two queues. See README.md.

ENV["REDIS_URL"] = "redis://#{ENV.fetch("HOST")}:#{ENV.fetch("PORT")}/0"
require "sidekiq"
require "sidekiq/api"

def note(*words) = File.write("events", "#{words.join(" ")}\n", mode: "a")

class Job
  include Sidekiq::Worker

  def perform(number, data) = note("done", number, data)
end

return if Sidekiq.server?

exec("sidekiq", "-r", File.expand_path(__FILE__), "-q", "critical", "-q", "default") if ARGV[0] == "work"
(Integer(ENV.fetch("FIRST"))..).each do |number|
  break if File.exist?("stop")

  Job.set(queue: number.even? ? "critical" : "default").perform_async(number, "data-#{number}")
  note("sent", number)
  sleep 0.03
end
# A worker only logs that its heartbeat fails.
stopped = Time.now.to_f
abort "no heartbeat" unless (1..300).any? { Sidekiq::ProcessSet.new.any? { |it| it["beat"] > stopped } || !sleep(0.1) }
