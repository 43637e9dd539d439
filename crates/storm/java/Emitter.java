package squall.storm;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.storm.Config;
import org.apache.storm.daemon.GrouperFactory;
import org.apache.storm.generated.Grouping;
import org.apache.storm.grouping.CustomStreamGrouping;
import org.apache.storm.hooks.info.EmitInfo;
import org.apache.storm.task.TopologyContext;
import org.apache.storm.tuple.Fields;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Routes and encodes a task's tuples. Any thread can use it.
 *
 * <p>Storm's own groupings choose the receivers. Keys thus reach the same tasks as on Storm, and `emit` can return the
 * receivers without asking the slot.
 */
final class Emitter {
    private static final Logger LOG = LoggerFactory.getLogger(Emitter.class);

    /** A bolt that reads a stream. Its task IDs are consecutive. */
    private record Subscriber(Grouping kind, CustomStreamGrouping grouping, List<Integer> tasks) {
        boolean has(int task) {
            return tasks.get(0) <= task && task <= tasks.get(tasks.size() - 1);
        }
    }

    private record Stream(int index, int width, List<Subscriber> subscribers) {}

    private final Worker worker;
    private final TopologyContext context;
    private final Outbox outbox;
    private final Codec codec;
    private final boolean isDebug;
    private final Map<String, Stream> streams = new HashMap<>();

    Emitter(Worker worker, TopologyContext context, Outbox outbox) {
        this.worker = worker;
        this.context = context;
        this.outbox = outbox;
        codec = new Codec(context);

        String component = context.getThisComponentId();
        isDebug = Boolean.TRUE.equals(worker.job.conf(component).get(Config.TOPOLOGY_DEBUG));

        Map<String, Object> withoutLoad = Map.of(Config.TOPOLOGY_DISABLE_LOADAWARE_MESSAGING, true);
        for (String name : worker.job.streams(component)) {
            Fields fields = context.getThisOutputFields(name);
            List<Subscriber> subscribers = new ArrayList<>();
            context.getThisTargets().getOrDefault(name, Map.of()).forEach((bolt, kind) -> {
                List<Integer> tasks = context.getComponentTasks(bolt);
                var grouping = GrouperFactory.mkGrouper(context, component, name, fields, kind, tasks, withoutLoad);
                subscribers.add(new Subscriber(kind, grouping, tasks));
            });
            streams.put(name, new Stream(streams.size(), fields.size(), subscribers));
        }
    }

    /**
     * Emits a tuple, and returns its receivers.
     *
     * @param direct the receiver on a direct stream, or null
     * @param ids a bolt's anchors, or a spout's message
     */
    List<Integer> emit(String name, Integer direct, long[] ids, List<Object> values) {
        Stream stream = streams.get(name);
        List<Integer> receivers = new ArrayList<>(2);

        try {
            if (stream == null) {
                throw new IllegalArgumentException("the stream is not declared");
            }
            if (values.size() != stream.width) {
                throw new IllegalArgumentException("it has " + stream.width + " fields, but the tuple has " + values.size());
            }

            synchronized (outbox) {
                for (Subscriber subscriber : stream.subscribers) {
                    choose(subscriber, direct, values, receivers);
                }
                write(stream, ids, receivers, values);
            }
        } catch (IllegalArgumentException e) {
            throw new IllegalArgumentException("cannot emit on stream " + name + ": " + e.getMessage(), e);
        }

        if (isDebug) {
            LOG.info("emitted {} on stream {} to tasks {}", values, name, receivers);
        }
        if (!context.getHooks().isEmpty()) {
            new EmitInfo(values, name, context.getThisTaskId(), receivers).applyOn(context);
        }
        return receivers;
    }

    private void choose(Subscriber subscriber, Integer direct, List<Object> values, List<Integer> receivers) {
        if (direct != null && !subscriber.has(direct)) {
            return;
        }
        if (subscriber.kind.is_set_direct() != (direct != null)) {
            throw new IllegalArgumentException("emitDirect and a direct grouping must be used together");
        }

        if (direct != null) {
            receivers.add(direct);
        } else if (subscriber.kind.is_set_local_or_shuffle()) {
            receivers.add(nearest(subscriber));
        } else {
            for (Integer task : subscriber.grouping.chooseTasks(context.getThisTaskId(), values)) {
                // The slot would deliver the tuple to nobody, and ack it.
                if (!subscriber.has(task)) {
                    throw new IllegalArgumentException("its grouping chose task " + task + ", not one of " + subscriber.tasks);
                }
                receivers.add(task);
            }
        }
    }

    /** Storm's grouping reads the local tasks once, but here they can move while the sender runs. */
    private Integer nearest(Subscriber subscriber) {
        List<Integer> local = new ArrayList<>(worker.localTasks);
        local.removeIf(task -> !subscriber.has(task));

        List<Integer> choices = local.isEmpty() ? subscriber.tasks : local;
        return choices.get(ThreadLocalRandom.current().nextInt(choices.size()));
    }

    private void write(Stream stream, long[] ids, List<Integer> receivers, List<Object> values) {
        outbox.begin(Outbox.EMIT);
        ByteBuffer head = outbox.reserve(10 + Long.BYTES * ids.length + Character.BYTES * receivers.size());

        head.putChar((char) stream.index).putInt(ids.length);
        for (long id : ids) {
            head.putLong(id);
        }

        head.putInt(receivers.size());
        for (int task : receivers) {
            head.putChar((char) worker.squallId(task));
        }

        for (Object value : values) {
            codec.write(value, !receivers.isEmpty(), outbox);
        }
        outbox.end();
    }
}
