package squall.storm;

import java.nio.ByteBuffer;
import java.security.SecureRandom;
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

    private static final class Stream {
        final int index;
        final int width;
        final List<Subscriber> subscribers = new ArrayList<>();
        /** The stream's part of a {@link Handoff.Ticket}. */
        final long id = new SecureRandom().nextLong();
        /** Whether its shuffles stay in this JVM, because an object could not be copied. */
        boolean staysLocal;

        Stream(int index, int width) {
            this.index = index;
            this.width = width;
        }
    }

    private final Worker worker;
    private final TopologyContext context;
    private final Outbox outbox;
    private final Codec codec;
    private final Samples samples;
    private final boolean isDebug;
    private final Map<String, Stream> streams = new HashMap<>();
    private long lastTicket;

    Emitter(Worker worker, TopologyContext context, Outbox outbox, Samples samples) {
        this.worker = worker;
        this.context = context;
        this.outbox = outbox;
        this.samples = samples;
        codec = new Codec(worker.handoff, context);

        String component = context.getThisComponentId();
        isDebug = Boolean.TRUE.equals(worker.job.conf(component).get(Config.TOPOLOGY_DEBUG));

        Map<String, Object> withoutLoad = Map.of(Config.TOPOLOGY_DISABLE_LOADAWARE_MESSAGING, true);
        TopologyContext wired = worker.wiredContext(context.getThisTaskId());
        for (String name : worker.job.streams(component)) {
            Fields fields = wired.getThisOutputFields(name);
            Stream stream = new Stream(streams.size(), fields.size());
            wired.getThisTargets().getOrDefault(name, Map.of()).forEach((bolt, kind) -> {
                List<Integer> tasks = wired.getComponentTasks(bolt);
                var grouping = GrouperFactory.mkGrouper(wired, component, name, fields, kind, tasks, withoutLoad);
                stream.subscribers.add(new Subscriber(kind, grouping, tasks));
            });
            streams.put(name, stream);
        }
    }

    boolean hasStream(String name) {
        return streams.containsKey(name);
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
                send(stream, direct, ids, values, receivers);
                samples.emitted(name, receivers.size());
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

    private void send(Stream stream, Integer direct, long[] ids, List<Object> values, List<Integer> receivers) {
        for (Subscriber subscriber : stream.subscribers) {
            choose(stream, subscriber, direct, values, receivers);
        }

        try {
            write(stream, ids, receivers, values);
        } catch (Uncopyable e) {
            if (stream.staysLocal) {
                throw e;
            }

            // Storm's shuffles prefer the sender's worker, so a topology can depend on that without saying so.
            stream.staysLocal = true;
            receivers.clear();
            send(stream, direct, ids, values, receivers);
        }
    }

    private void choose(Stream stream, Subscriber subscriber, Integer direct, List<Object> values, List<Integer> receivers) {
        if (direct != null && !subscriber.has(direct)) {
            return;
        }
        if (subscriber.kind.is_set_direct() != (direct != null)) {
            throw new IllegalArgumentException("emitDirect and a direct grouping must be used together");
        }

        if (direct != null) {
            receivers.add(direct);
        } else if (subscriber.kind.is_set_local_or_shuffle() || stream.staysLocal && subscriber.kind.is_set_shuffle()) {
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

        Handoff.Ticket ticket = null;
        for (Object value : values) {
            if (!Codec.writePlain(value, outbox)) {
                ticket = ticket != null ? ticket : new Handoff.Ticket(stream.id, ++lastTicket);
                codec.writeObject(value, form(ids, receivers), ticket, outbox);
            }
        }

        if (ticket != null) {
            Object[] originals = values.toArray();
            for (int task : receivers) {
                worker.handoff.put(task, ticket, originals);
            }
        }
        outbox.end();
    }

    private Codec.Form form(long[] ids, List<Integer> receivers) {
        for (int task : receivers) {
            if (!worker.handoff.isLocal(task)) {
                return Codec.Form.COPY;
            }
        }

        if (receivers.isEmpty()) {
            return Codec.Form.NAME;
        }
        boolean isTracked = ids.length > 0 && ids[0] != 0;
        return isTracked ? Codec.Form.TICKET : Codec.Form.SPARE_COPY;
    }
}
