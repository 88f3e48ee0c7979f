# Sidekiq, which reads its address from REDIS_URL. The statistics come from the worker's heartbeat, which is a transaction.

require "json"
require "sidekiq"
require "sidekiq/api"

class Double
  include Sidekiq::Worker

  def perform(number)
    File.write(ENV.fetch("LEDGER"), "#{number}\n", mode: "a")
  end
end

unless Sidekiq.server?
  $stdout.sync = true
  count = 0
  $stdin.each_line do |line|
    first, *rest = JSON.parse(line)
    Double.perform_async(first)
    Sidekiq::Client.push_bulk("class" => Double, "args" => rest.map { |number| [number] })
    count += 1 + rest.size
    puts "done"
  end
  sleep 0.2 until Sidekiq::Stats.new.processed >= count
  stats = Sidekiq::Stats.new
  raise stats.inspect unless [stats.processed, stats.failed, stats.enqueued, stats.processes_size] == [count, 0, 0, 1]
end
