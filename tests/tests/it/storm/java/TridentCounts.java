import java.io.File;
import java.util.Map;
import org.apache.storm.Config;
import org.apache.storm.StormSubmitter;
import org.apache.storm.kafka.spout.trident.KafkaTridentSpoutConfig;
import org.apache.storm.kafka.spout.trident.KafkaTridentSpoutOpaque;
import org.apache.storm.redis.common.config.JedisPoolConfig;
import org.apache.storm.redis.trident.state.RedisMapState;
import org.apache.storm.trident.TridentTopology;
import org.apache.storm.trident.operation.CombinerAggregator;
import org.apache.storm.trident.tuple.TridentTuple;
import org.apache.storm.tuple.Fields;

/**
 * Counts the records of the topic `words` in Redis, exactly once. Takes the brokers, Redis's port, and a file whose
 * presence ends a JVM after it has written a batch and before the batch is committed.
 */
public final class TridentCounts {
    private TridentCounts() {}

    public static void main(String[] args) throws Exception {
        var input = KafkaTridentSpoutConfig.builder(args[0], "words").build();
        JedisPoolConfig redis = new JedisPoolConfig.Builder().setHost("127.0.0.1").setPort(Integer.parseInt(args[1])).build();

        String crash = args[2];
        TridentTopology topology = new TridentTopology();
        topology.newStream("words", new KafkaTridentSpoutOpaque<>(input))
                .groupBy(new Fields("value"))
                .persistentAggregate(RedisMapState.opaque(redis), new Count(), new Fields("count"))
                .parallelismHint(2)
                .newValuesStream()
                .peek(count -> {
                    if (new File(crash).delete()) {
                        Runtime.getRuntime().halt(9);
                    }
                });

        Map<String, Object> conf = Map.of(Config.TOPOLOGY_WORKERS, 2, Config.TOPOLOGY_MESSAGE_TIMEOUT_SECS, 15);
        StormSubmitter.submitTopology("counts", conf, topology.build());
    }

    /** Trident's own counter needs a `Long`, but a small count comes back from Redis as an `Integer`. */
    private static final class Count implements CombinerAggregator<Number> {
        private static final long serialVersionUID = 1;

        @Override
        public Number init(TridentTuple tuple) {
            return 1;
        }

        @Override
        public Number combine(Number first, Number second) {
            return first.longValue() + second.longValue();
        }

        @Override
        public Number zero() {
            return 0;
        }
    }
}
