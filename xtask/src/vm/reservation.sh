#!/bin/sh
# Lets threads take and leave SCHED_DEADLINE 10,000 times, and kills them. The kernel must then be as before.
set -eu
mount -t debugfs debugfs /sys/kernel/debug

# Prints the bandwidth that is reserved on the CPUs. Linux 5.13 has moved the file.
reserved() {
    cat /proc/sched_debug /sys/kernel/debug/sched/debug 2>/dev/null | grep total_bw
}

before=$(reserved)
CI=1 /tests util::reservation::threads:: --test-threads=1

/tests four_threads_switch_until_they_are_killed --ignored --nocapture &
until [ -e /tmp/switched ]; do
    kill -0 $!
    sleep 1
done
# The kill should find threads that have a reservation.
until [ "$(reserved)" != "$before" ]; do kill -0 $!; done
kill -KILL $!
wait $! || true

# The kernel releases a reservation within its period.
sleep 3
after=$(reserved)
printf 'before:\n%s\nafter:\n%s\n' "$before" "$after"
[ "$after" = "$before" ]
echo 0 >/sys/devices/system/cpu/cpu1/online
if dmesg | grep -E 'WARNING:|BUG:|Call Trace:'; then
    dmesg
    exit 1
fi
