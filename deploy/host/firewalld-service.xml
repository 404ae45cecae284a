<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Quorate</short>
  <description>A node's API and peer ports, and the task network between instances. Put the links qtask+ and quorate0 into the zone trusted too.</description>
  <port protocol="tcp" port="6570"/>
  <port protocol="tcp" port="6571"/>
  <port protocol="udp" port="6573"/>
  <port protocol="udp" port="6578"/>
</service>
