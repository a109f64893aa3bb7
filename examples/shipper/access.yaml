# Values for the chart of pods-api. They admit the shipper, and root as before.
access:
  socketMode: "0666"
  rules:
    - serviceaccount=default/shipper,methods=watch+metadata
    - uid=0
