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

class Attempt
  include Sidekiq::Worker
  sidekiq_retry_in { Integer(ENV.fetch("DELAY_S")) }

  def perform(body, number)
    IO.popen(["./attempt.sh", number.to_s], "w") { |input| input.write(body) }
    raise "the attempt has failed" unless $?.success?
  end
end

# Counts the timeouts of requests that carry a job. The client silently sends such a request again.
module NotedTimeout
  def initialize(*)
    File.write(File.join(ENV.fetch("MARKS"), "timeouts"), "#{Time.now.to_f}\n", mode: "a") if caller.any?(/raw_push|attempt_retry/)
    super
  end
end
Redis::TimeoutError.prepend(NotedTimeout) if ENV.key?("MARKS")

def produce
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

def produce_retried
  body = File.read(ENV.fetch("BODY"))
  $stdin.each_line do |line|
    *numbers, last = JSON.parse(line)
    numbers.each { |number| Attempt.perform_async(body, number) }
    Attempt.perform_in(Integer(ENV.fetch("DELAY_S")), body, last)
    puts "done"
  end
  places = [Sidekiq::ScheduledSet.new, Sidekiq::RetrySet.new, Sidekiq::Queue.new]
  sleep 0.2 until places.sum(&:size).zero?
end

unless Sidekiq.server?
  $stdout.sync = true
  ARGV == ["retried"] ? produce_retried : produce
end
