package squall.storm;

import java.lang.reflect.Field;
import java.util.HashMap;
import java.util.Map;
import org.slf4j.LoggerFactory;

/** Reports the records that a `KafkaSpout` has not emitted yet. They follow from the spout's own metrics. */
final class KafkaLag {
    /** The name of the spout's metric in older versions, and the prefix of its gauges in newer ones. */
    static final String METRIC = "kafkaOffset";

    private static final String SPOUT = "org.apache.storm.kafka.spout.KafkaSpout";
    private static final String END = "/latestTimeOffset";
    private static final String EMITTED = "/latestEmittedOffset";
    private static final String COMMITTED = "/latestCompletedOffset";
    private static final long PAUSE_MILLIS = 2_000;

    private KafkaLag() {}

    /** Returns true for a `KafkaSpout` that is at least once. The other kinds do not track their offsets. */
    static boolean isKnown(Object spout) {
        Class<?> type = spout.getClass();
        while (type != null && !type.getName().equals(SPOUT)) {
            type = type.getSuperclass();
        }
        if (type == null) {
            return false;
        }

        try {
            Field field = type.getDeclaredField("kafkaSpoutConfig");
            field.setAccessible(true);
            Object guarantee = field.getType().getMethod("getProcessingGuarantee").invoke(field.get(spout));
            return guarantee instanceof Enum<?> it && it.name().equals("AT_LEAST_ONCE");
        } catch (ReflectiveOperationException e) {
            return false;
        }
    }

    /** Reads the spout's gauges until it closes. They wait for the broker, so they need their own thread. */
    static void watch(Task task) {
        Thread thread = new Thread(() -> {
            while (!task.isClosing()) {
                try {
                    Thread.sleep(PAUSE_MILLIS);
                    report(readGauges(task), task.outbox);
                } catch (InterruptedException e) {
                    return;
                } catch (RuntimeException e) {
                    // The spout's thread may be changing its partitions.
                    LoggerFactory.getLogger(KafkaLag.class).debug("cannot read the lag", e);
                }
            }
        }, "squall-lag");
        thread.setDaemon(true);
        thread.start();
    }

    @SuppressWarnings("rawtypes")
    private static Map<String, Object> readGauges(Task task) {
        Map<String, Object> offsets = new HashMap<>();
        for (var gauge : task.worker.registry.getTaskGauges(task.place.task()).entrySet()) {
            String name = gauge.getKey();
            boolean isOffset = name.endsWith(END) || name.endsWith(EMITTED) || name.endsWith(COMMITTED);
            if (name.startsWith(METRIC) && isOffset && !task.isClosing()) {
                offsets.put(name, gauge.getValue().getValue());
            }
        }
        return offsets;
    }

    /** Sends the sum over the partitions, unless a partition's end is unknown. */
    static void report(Map<?, ?> offsets, Outbox outbox) {
        long unread = 0;
        for (Object key : offsets.keySet()) {
            String name = key.toString();
            if (!name.endsWith(END)) {
                continue;
            }

            // The emitted offset is 0 before the first record, and the end is 0 if the broker has not answered.
            String partition = name.substring(0, name.length() - END.length());
            long emitted = offset(offsets, partition + EMITTED);
            long next = Math.max(emitted == 0 ? 0 : emitted + 1, offset(offsets, partition + COMMITTED));
            long end = offset(offsets, name);
            if (end == 0 && next > 0) {
                return;
            }
            unread += Math.max(end - next, 0);
        }

        if (!offsets.isEmpty()) {
            outbox.signal(Link.LAG, Long.toString(unread));
        }
    }

    private static long offset(Map<?, ?> offsets, String name) {
        return offsets.get(name) instanceof Number offset ? offset.longValue() : 0;
    }
}
