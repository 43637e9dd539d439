package squall.storm;

import com.codahale.metrics.Metered;
import com.codahale.metrics.Snapshot;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;
import org.apache.storm.metric.api.IMetric;
import org.apache.storm.metric.api.IMetricsConsumer.DataPoint;
import org.apache.storm.metric.api.IMetricsConsumer.TaskInfo;
import org.apache.storm.metrics2.StormMetricRegistry;
import org.apache.storm.task.IErrorReporter;

/** Reads the metrics of one task at their intervals. Reading resets them, so it is needed even without a consumer. */
final class Metrics {
    /** A check comes about once a second, and must not miss an interval by a few milliseconds. */
    private static final long SLACK_NANOS = 500_000_000;
    private static final double NANOS_PER_MILLI = 1e6;

    /** The metrics of `registerMetric`, by interval, task and name. */
    final Map<Integer, Map<Integer, Map<String, IMetric>>> registered = new ConcurrentHashMap<>();

    private final Worker worker;
    private final String component;
    private final int task;
    /** The interval at which consumers also get the gauges, counters and timers, or 0. */
    private final int registryInterval;
    private final Map<Integer, Long> dueNanos = new HashMap<>();

    Metrics(Worker worker, String component, int task) {
        this.worker = worker;
        this.component = component;
        this.task = task;

        Map<String, Object> conf = worker.job.conf();
        boolean sendsRegistry = Boolean.TRUE.equals(conf.get("topology.enable.v2.metrics.tick"));
        registryInterval = sendsRegistry ? Job.number(conf, "topology.v2.metrics.tick.interval.seconds", 60) : 0;
    }

    /** Passes on the metrics that are due. An interval begins at the first call. */
    void collect(BiConsumer<TaskInfo, List<DataPoint>> receiver, IErrorReporter errors) {
        Set<Integer> intervals = new HashSet<>(registered.keySet());
        if (registryInterval > 0) {
            intervals.add(registryInterval);
        }

        long now = System.nanoTime();
        for (int interval : intervals) {
            long period = TimeUnit.SECONDS.toNanos(interval);
            long due = dueNanos.computeIfAbsent(interval, it -> now + period);
            if (due - now > SLACK_NANOS) {
                continue;
            }
            dueNanos.put(interval, now - due > period ? now + period : due + period);

            // A broken metric must not stop the tuples.
            try {
                List<DataPoint> points = read(interval, errors);
                if (!points.isEmpty()) {
                    long seconds = System.currentTimeMillis() / 1_000;
                    receiver.accept(new TaskInfo(worker.hostname(), worker.port, component, task, seconds, interval), points);
                }
            } catch (RuntimeException e) {
                errors.reportError(new IllegalStateException("cannot send the metrics", e));
            }
        }
    }

    private List<DataPoint> read(int interval, IErrorReporter errors) {
        List<DataPoint> points = new ArrayList<>();
        Map<String, IMetric> metrics = registered.getOrDefault(interval, Map.of()).getOrDefault(task, Map.of());

        for (Map.Entry<String, IMetric> entry : new HashMap<>(metrics).entrySet()) {
            try {
                Object value = entry.getValue().getValueAndReset();
                if (value != null) {
                    points.add(withDimensions(new DataPoint(entry.getKey(), value), entry.getValue()));
                }
            } catch (RuntimeException e) {
                errors.reportError(new IllegalStateException("cannot read the metric " + entry.getKey(), e));
            }
        }

        if (interval == registryInterval) {
            readRegistry(points);
        }
        return points;
    }

    private static DataPoint withDimensions(DataPoint point, IMetric metric) {
        try {
            DataPoint.class.getField("dimensions").set(point, IMetric.class.getMethod("getDimensions").invoke(metric));
        } catch (ReflectiveOperationException e) {
            // The metrics of older versions of Storm have none.
        }
        return point;
    }

    @SuppressWarnings("rawtypes")
    private void readRegistry(List<DataPoint> points) {
        StormMetricRegistry registry = worker.registry;
        for (var gauge : registry.getTaskGauges(task).entrySet()) {
            if (gauge.getValue().getValue() instanceof Number value) {
                points.add(new DataPoint(gauge.getKey(), value));
            }
        }

        registry.getTaskCounters(task).forEach((name, counter) -> points.add(new DataPoint(name, counter.getCount())));
        registry.getTaskMeters(task).forEach((name, meter) -> addRates(name, meter, points));
        registry.getTaskHistograms(task).forEach((name, histogram) -> {
            addSpread(name, histogram.getSnapshot(), points);
            points.add(new DataPoint(name + ".count", histogram.getCount()));
        });
        registry.getTaskTimers(task).forEach((name, timer) -> {
            addSpread(name, timer.getSnapshot(), points);
            addRates(name, timer, points);
        });
    }

    private static void addRates(String name, Metered meter, List<DataPoint> points) {
        points.add(new DataPoint(name + ".count", meter.getCount()));
        Map<String, Double> rates = Map.of(
                "m1", meter.getOneMinuteRate(),
                "m5", meter.getFiveMinuteRate(),
                "m15", meter.getFifteenMinuteRate(),
                "mean", meter.getMeanRate());
        rates.forEach((span, rate) -> points.add(new DataPoint(name + "." + span + "_rate", rate)));
    }

    /** Consumers expect milliseconds, also from a histogram that holds no times. */
    private static void addSpread(String name, Snapshot values, List<DataPoint> points) {
        Map<String, Number> figures = Map.of(
                "min", values.getMin(),
                "max", values.getMax(),
                "mean", values.getMean(),
                "stddev", values.getStdDev(),
                "p50", values.getValue(0.5),
                "p75", values.getValue(0.75),
                "p95", values.getValue(0.95),
                "p98", values.getValue(0.98),
                "p99", values.getValue(0.99),
                "p999", values.getValue(0.999));
        figures.forEach((figure, nanos) -> points.add(new DataPoint(name + "." + figure, nanos.doubleValue() / NANOS_PER_MILLI)));
    }
}
