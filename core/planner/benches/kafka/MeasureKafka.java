// Measures Kafka's uniform assignor with the groups of `examples/measure.rs`, and prints results in the same form.
//
// Only the assignment is measured: the description of the group is made before, as Kafka's coordinator keeps it.

import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;

import org.apache.kafka.common.Uuid;
import org.apache.kafka.coordinator.group.api.assignor.GroupSpec;
import org.apache.kafka.coordinator.group.api.assignor.MemberAssignment;
import org.apache.kafka.coordinator.group.api.assignor.SubscribedTopicDescriber;
import org.apache.kafka.coordinator.group.api.assignor.SubscriptionType;
import org.apache.kafka.coordinator.group.assignor.UniformAssignor;
import org.apache.kafka.coordinator.group.modern.Assignment;
import org.apache.kafka.coordinator.group.modern.GroupSpecImpl;
import org.apache.kafka.coordinator.group.modern.MemberSubscriptionAndAssignmentImpl;

public final class MeasureKafka {
    /** Partitions of a member, by topic. */
    private final Map<String, Map<Uuid, Set<Integer>>> members = new LinkedHashMap<>();
    private final Set<Uuid> topics = new HashSet<>();
    private final int partitions;

    private MeasureKafka(int topicCount, int partitions, int memberCount) {
        this.partitions = partitions;
        for (int topic = 1; topic <= topicCount; topic++) {
            topics.add(new Uuid(topic, topic));
        }
        for (int member = 1; member <= memberCount; member++) {
            members.put("member-" + member, Map.of());
        }
    }

    /** Arguments: topics, partitions of each, and members, for each group. */
    public static void main(String[] args) {
        for (int at = 0; at + 2 < args.length; at += 3) {
            int[] sizes = List.of(args[at], args[at + 1], args[at + 2]).stream().mapToInt(Integer::parseInt).toArray();
            MeasureKafka group = new MeasureKafka(sizes[0], sizes[1], sizes[2]);
            String name = String.join(" ", args[at], args[at + 1], args[at + 2]);
            group.measure(name + " first");
            group.measure(name + " again");
            group.members.remove("member-" + (sizes[2] / 2));
            group.measure(name + " lost");
            group.members.put("member-" + (sizes[2] + 1), Map.of());
            group.measure(name + " joined");
        }
    }

    /** Assigns until the compiler has done its work, measures, and takes over the result. */
    private void measure(String name) {
        GroupSpec group = describe();
        SubscribedTopicDescriber describer = new SubscribedTopicDescriber() {
            @Override
            public int numPartitions(Uuid topic) {
                return partitions;
            }

            @Override
            public Set<String> racksForPartition(Uuid topic, int partition) {
                return Set.of();
            }
        };
        UniformAssignor assignor = new UniformAssignor();
        long end = System.nanoTime() + 2_000_000_000L;
        while (System.nanoTime() < end) {
            assignor.assign(group, describer);
        }
        long[] times = new long[31];
        Map<String, MemberAssignment> result = Map.of();
        for (int run = 0; run < times.length; run++) {
            long start = System.nanoTime();
            result = assignor.assign(group, describer).members();
            times[run] = System.nanoTime() - start;
        }
        Arrays.sort(times);
        int moves = 0;
        int most = 0;
        int least = Integer.MAX_VALUE;
        for (Map.Entry<String, MemberAssignment> member : result.entrySet()) {
            Map<Uuid, Set<Integer>> before = members.get(member.getKey());
            Map<Uuid, Set<Integer>> after = new HashMap<>();
            int count = 0;
            for (Map.Entry<Uuid, Set<Integer>> topic : member.getValue().partitions().entrySet()) {
                after.put(topic.getKey(), new HashSet<>(topic.getValue()));
                for (int partition : topic.getValue()) {
                    count++;
                    moves += before.getOrDefault(topic.getKey(), Set.of()).contains(partition) ? 0 : 1;
                }
            }
            most = Math.max(most, count);
            least = Math.min(least, count);
            members.put(member.getKey(), after);
        }
        System.out.println(name + " " + times[times.length / 2] / 1000 + " " + moves + " " + (most - least));
    }

    private GroupSpec describe() {
        Map<String, MemberSubscriptionAndAssignmentImpl> described = new HashMap<>();
        Map<Uuid, Map<Integer, String>> owners = new HashMap<>();
        members.forEach((member, assigned) -> {
            described.put(member, new MemberSubscriptionAndAssignmentImpl(
                    Optional.empty(), Optional.empty(), topics, new Assignment(assigned)));
            assigned.forEach((topic, known) -> known.forEach(
                    partition -> owners.computeIfAbsent(topic, missing -> new HashMap<>()).put(partition, member)));
        });
        return new GroupSpecImpl(described, SubscriptionType.HOMOGENEOUS, owners);
    }
}
