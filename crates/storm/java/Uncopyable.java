package squall.storm;

/** An object that cannot reach another JVM unchanged. */
final class Uncopyable extends IllegalArgumentException {
    private static final long serialVersionUID = 1;

    Uncopyable(Class<?> type, String reason) {
        super(type.getName() + " " + reason);
    }

    Uncopyable(Class<?> type, Throwable cause) {
        super("cannot serialize " + type.getName() + " for another JVM; register a Kryo serializer for it, "
                + "or set topology.workers to 1", cause);
    }
}
